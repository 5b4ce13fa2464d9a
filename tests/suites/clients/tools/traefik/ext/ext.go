// Package ext defines additional fields of Traefik's configuration. There are none.
package ext

// HTTP has the additional fields of the HTTP configuration.
type HTTP struct{}

// Router has the additional fields of a router.
type Router struct{}
