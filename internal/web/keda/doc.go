// Package keda answers KEDA, which scales workloads on Kubernetes, as an external scaler. It
// tells KEDA how many consumers a group needs.
//
// KEDA asks over gRPC. There are three short calls and one stream, so this package speaks
// gRPC itself, over the HTTP/2 of net/http. The module google.golang.org/grpc would make the
// program 3.6 MB larger. A test in deploy/check calls the scaler with KEDA's own client.
//
// gRPC over HTTP/2: the path is the method. A message is preceded by a byte that says
// whether it is compressed, and its length (uint32, big-endian). The status of the call
// comes in trailers.
package keda
