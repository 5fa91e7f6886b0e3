package server

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// askForSession implements console.Config.AskPeer.
func (s *Server) askForSession(ctx context.Context, server string, req *musterv1.ConsoleSessionRequest) (*musterv1.ConsoleSessionResponse, error) {
	if !s.store.Member(server) { // the id comes from a cookie
		return &musterv1.ConsoleSessionResponse{}, nil
	}
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_ConsoleSessionRequest{ConsoleSessionRequest: req}}
	message, err := proto.Marshal(m)
	if err == nil {
		message, err = s.store.Call(ctx, server, message)
	}
	if err == nil {
		err = proto.Unmarshal(message, m)
	}
	if err != nil {
		return nil, fmt.Errorf("server %q: %w", server, err)
	}
	return m.GetConsoleSessionResponse(), nil
}
