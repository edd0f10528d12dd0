// gRPC with xDS. The manual gives dialWeb, dialWebInEurope, and the file that GRPC_XDS_BOOTSTRAP names.
package main

import (
	"context"
	"os"

	"clients/program"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func main() {
	if program.Role() == "caller" {
		serveCaller()
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(answerWithName))
	stopping := program.Stopping()
	go server.Serve(program.Listen())
	<-stopping.Done()
	server.GracefulStop()
}

func answerWithName(_ any, stream grpc.ServerStream) error {
	if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
		return err
	}
	return stream.SendMsg(wrapperspb.String(program.Name()))
}

func dial() (*grpc.ClientConn, error) {
	if target := os.Getenv("DNS_TARGET"); target != "" {
		inTurn := grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`)
		return grpc.NewClient(target, inTurn, grpc.WithTransportCredentials(insecure.NewCredentials()))
	}
	if os.Getenv("LOOKUPS") == "filtered" {
		return dialWebInEurope()
	}
	return dialWeb()
}

func serveCaller() {
	connection := program.Must(dial())
	program.ServeCaller(func(ctx context.Context) (string, error) {
		var name wrapperspb.StringValue
		err := connection.Invoke(ctx, "/test.Web/Name", &emptypb.Empty{}, &name)
		return name.Value, err
	})
}
