// The conformance suite of the Multi-Cluster Services API as a program.
// Its modules have the same versions as in CoreDNS, so that Go compiles them once.
package main

import (
	"regexp"
	"testing"

	"sigs.k8s.io/mcs-api/conformance"
)

func main() {
	tests := []testing.InternalTest{{Name: "TestConformance", F: conformance.TestConformance}}
	testing.Main(regexp.MatchString, tests, nil, nil)
}
