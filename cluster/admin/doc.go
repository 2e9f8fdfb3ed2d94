// Package admin implements the HTTP API for operators, and its client. Each subject has a file that registers its routes.
// admin.go has the handler and the routes for nodes and shards, guard.go and token_file.go the access control, and
// client.go the client.
package admin
