// gRPC with xDS. The manual gives dialWeb, and the file that GRPC_XDS_BOOTSTRAP names.
package main

import (
	"context"

	"clients/program"
	"google.golang.org/grpc"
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

func serveCaller() {
	connection := program.Must(dialWeb())
	program.ServeCaller(func(ctx context.Context) (string, error) {
		var name wrapperspb.StringValue
		err := connection.Invoke(ctx, "/test.Web/Name", &emptypb.Empty{}, &name)
		return name.Value, err
	})
}
