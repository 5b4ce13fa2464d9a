// Package suite keeps the dependencies of the conformance suite in go.mod.
package suite

import _ "sigs.k8s.io/gateway-api/conformance"
