// A reverse proxy with Traefik's two providers for Consul and its routing rules. The rest of Traefik is omitted, because it takes
// many minutes to build. Arguments: the proxy's address and the agent's address.
package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"sync/atomic"

	"github.com/rs/zerolog/log"
	"github.com/traefik/traefik/v3/pkg/config/dynamic"
	muxer "github.com/traefik/traefik/v3/pkg/muxer/http"
	"github.com/traefik/traefik/v3/pkg/provider"
	"github.com/traefik/traefik/v3/pkg/provider/consulcatalog"
	"github.com/traefik/traefik/v3/pkg/provider/kv/consul"
	"github.com/traefik/traefik/v3/pkg/safe"
)

func main() {
	own, agent := os.Args[1], os.Args[2]
	var catalog consulcatalog.ProviderBuilder
	catalog.SetDefaults()
	catalog.Endpoint.Address = agent
	catalog.Watch = true
	catalog.ExposedByDefault = false
	var store consul.ProviderBuilder
	store.SetDefaults()
	store.Endpoints = []string{agent}

	messages := make(chan dynamic.Message)
	for _, one := range catalog.BuildProviders() {
		start(one, messages)
	}
	for _, one := range store.BuildProviders() {
		start(one, messages)
	}
	var routes atomic.Pointer[muxer.Muxer]
	routes.Store(must(route(nil)))
	go func() {
		current := map[string]*dynamic.Configuration{}
		for message := range messages {
			current[message.ProviderName] = message.Configuration
			next, err := route(current)
			if err != nil {
				log.Error().Err(err).Msg("the old routes stay")
				continue
			}
			routes.Store(next)
		}
	}()
	log.Fatal().Err(http.ListenAndServe(own, http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		routes.Load().ServeHTTP(response, request)
	}))).Msg("cannot serve")
}

func start(one provider.Provider, messages chan<- dynamic.Message) {
	if err := one.Init(); err != nil {
		log.Fatal().Err(err).Msg("cannot start a provider")
	}
	go func() {
		if err := one.Provide(messages, safe.NewPool(context.Background())); err != nil {
			log.Fatal().Err(err).Msg("a provider failed")
		}
	}()
}

// route returns the routes of all providers. The first server of a service receives all requests.
func route(current map[string]*dynamic.Configuration) (*muxer.Muxer, error) {
	routes := muxer.NewMuxer(must(muxer.NewSyntaxParser()), nil)
	for name, configuration := range current {
		if configuration.HTTP == nil {
			continue
		}
		for _, router := range configuration.HTTP.Routers {
			service := configuration.HTTP.Services[router.Service]
			if service == nil || service.LoadBalancer == nil || len(service.LoadBalancer.Servers) == 0 {
				return nil, fmt.Errorf("no server for the rule %s", router.Rule)
			}
			target, err := url.Parse(service.LoadBalancer.Servers[0].URL)
			if err != nil {
				return nil, err
			}
			proxy := httputil.NewSingleHostReverseProxy(target)
			if err := routes.AddRoute(router.Rule, router.RuleSyntax, router.Priority, name, proxy); err != nil {
				return nil, err
			}
		}
	}
	return routes, nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal().Err(err).Msg("cannot start")
	}
	return value
}
