// Package switchboard connects Go programs to a Switchboard cluster.
//
// A [Registry] puts the users of your own WebSocket server into the directory, and passes pushes
// and calls to their sockets. A [Service] pushes to users, calls them, looks them up, disconnects
// them, and watches changes. A [TokenSigner] issues tokens for clients of Switchboard's gateways.
//
// All three are safe for concurrent use. Structs gain fields in later releases, so write them with
// the names of their fields.
package switchboard

// namedFields keeps other packages from writing a struct without the names of its fields, so the
// struct can gain fields.
type namedFields struct{}
