// Command grpcinterop runs the interoperability tests of grpc-go that need no cloud account. It is a program
// because they exit on a failure.
//
//	grpcinterop ADDRESS [CA]
//
// With the PEM of a CA it uses TLS and the server name a.test. It prints the name of each test before it runs the test.
package main

import (
	"context"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testgrpc "google.golang.org/grpc/interop/grpc_testing"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: grpcinterop ADDRESS [CA]")
	}
	security := insecure.NewCredentials()
	if len(os.Args) > 2 {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(os.Args[2]))
		security = credentials.NewClientTLSFromCert(roots, "a.test")
	}
	conn, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(security))
	if err != nil {
		log.Fatal(err)
	}
	type test = func(context.Context, testgrpc.TestServiceClient, ...grpc.CallOption)
	for name, run := range map[string]test{
		"empty_unary":                 interop.DoEmptyUnaryCall,
		"large_unary":                 interop.DoLargeUnaryCall,
		"client_streaming":            interop.DoClientStreaming,
		"server_streaming":            interop.DoServerStreaming,
		"ping_pong":                   interop.DoPingPong,
		"empty_stream":                interop.DoEmptyStream,
		"timeout_on_sleeping_server":  interop.DoTimeoutOnSleepingServer,
		"cancel_after_begin":          interop.DoCancelAfterBegin,
		"cancel_after_first_response": interop.DoCancelAfterFirstResponse,
		"custom_metadata":             interop.DoCustomMetadata,
		"status_code_and_message":     interop.DoStatusCodeAndMessage,
		"special_status_message":      interop.DoSpecialStatusMessage,
		"unimplemented_method": func(ctx context.Context, _ testgrpc.TestServiceClient, _ ...grpc.CallOption) {
			interop.DoUnimplementedMethod(ctx, conn)
		},
		"unimplemented_service": func(ctx context.Context, _ testgrpc.TestServiceClient, _ ...grpc.CallOption) {
			interop.DoUnimplementedService(ctx, testgrpc.NewUnimplementedServiceClient(conn))
		},
	} {
		fmt.Println(name)
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		run(ctx, testgrpc.NewTestServiceClient(conn))
		cancel()
	}
}
