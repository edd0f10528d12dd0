package rollcall.clients;

import com.google.protobuf.Empty;
import com.google.protobuf.StringValue;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.MethodDescriptor;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** Makes one gRPC call for each request to /call, at the port in its argument. The manual gives WebChannel. */
public final class GrpcCaller {
    private static final MethodDescriptor<Empty, StringValue> NAME_METHOD =
            MethodDescriptor.<Empty, StringValue>newBuilder()
                    .setType(MethodDescriptor.MethodType.UNARY)
                    .setFullMethodName("test.Web/Name")
                    .setRequestMarshaller(ProtoUtils.marshaller(Empty.getDefaultInstance()))
                    .setResponseMarshaller(ProtoUtils.marshaller(StringValue.getDefaultInstance()))
                    .build();

    private GrpcCaller() {}

    public static void main(String[] arguments) throws IOException {
        boolean isFiltered = "filtered".equals(System.getenv("LOOKUPS"));
        Channel channel = isFiltered ? WebChannel.openInEurope() : WebChannel.open();
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.createContext("/call", exchange -> call(channel, exchange));
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }

    private static void call(Channel channel, HttpExchange exchange) throws IOException {
        CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(5, TimeUnit.SECONDS);
        try {
            StringValue name = ClientCalls.blockingUnaryCall(channel, NAME_METHOD, options, Empty.getDefaultInstance());
            answer(exchange, 200, name.getValue());
        } catch (StatusRuntimeException error) {
            // The cause may be all that says why a connection failed, and the harness keeps only the start of a text.
            String cause = error.getCause() == null ? "" : error.getCause() + ": ";
            answer(exchange, 502, cause + error.getMessage());
        }
    }

    private static void answer(HttpExchange exchange, int status, String text) throws IOException {
        byte[] body = text.getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }
}
