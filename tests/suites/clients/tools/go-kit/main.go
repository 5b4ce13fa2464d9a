// Registers itself as the service shop with Go kit, and prints the healthy instances of the service web after each change.
package main

import (
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/go-kit/kit/sd"
	"github.com/go-kit/kit/sd/consul"
	"github.com/go-kit/log"
	"github.com/hashicorp/consul/api"
)

func main() {
	logger := log.NewLogfmtLogger(os.Stdout)
	// Consul's client reads its configuration from CONSUL_HTTP_ADDR and related variables.
	connection, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		logger.Log("error", err)
		os.Exit(1)
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	client := consul.NewClient(connection)
	registrar := consul.NewRegistrar(client, &api.AgentServiceRegistration{ID: "shop-1", Name: "shop", Port: 8081}, logger)
	registrar.Register()
	defer registrar.Deregister()

	instancer := consul.NewInstancer(client, logger, "web", []string{"v1"}, true)
	defer instancer.Stop()
	// Register sends the first event before it returns.
	events := make(chan sd.Event, 1)
	instancer.Register(events)
	for {
		select {
		case event := <-events:
			logger.Log("healthy", strings.Join(event.Instances, " "))
		case <-stop:
			return
		}
	}
}
