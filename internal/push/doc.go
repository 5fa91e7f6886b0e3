// Package push posts logs and traces to a store over HTTP.
//
// Its errors tell a store that rejects the data from one that cannot accept it at the moment. They
// keep the cause, and contain neither the request's credentials nor its data.
package push
