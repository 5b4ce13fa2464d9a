package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/hashicorp/consul/api"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	// A connection that is kept could stay with a lost server.
	config := api.DefaultNonPooledConfig()
	client, err := api.NewClient(config)
	if err != nil {
		log.Fatal(err)
	}
	config.HttpClient.Timeout = 3 * time.Second
	agent, id := client.Agent(), "shop-"+os.Getenv("POD_IP")
	service := &api.AgentServiceRegistration{
		ID: id, Name: "shop", Address: os.Getenv("POD_IP"), Port: 8080,
		Check: &api.AgentServiceCheck{TTL: "30s", DeregisterCriticalServiceAfter: "10m", Status: api.HealthPassing},
	}
	defer agent.ServiceDeregister(id)
	for ctx.Err() == nil {
		// The first heartbeat fails too, because the instance is unknown.
		if agent.UpdateTTL("service:"+id, "", api.HealthPassing) != nil {
			if err := agent.ServiceRegister(service); err != nil {
				log.Print(err)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(5 * time.Second):
		}
	}
}
