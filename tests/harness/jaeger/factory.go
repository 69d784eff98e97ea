// Package factory replaces Jaeger's storage factory, which would link the clients of five databases.
package factory

import "github.com/jaegertracing/jaeger/internal/storage/v1/api/spanstore"

// ArchiveStorage is the only item that the query service needs from this package.
type ArchiveStorage struct {
	Reader spanstore.Reader
	Writer spanstore.Writer
}
