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
        loadClasses(channel);
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.createContext("/call", exchange -> call(channel, exchange));
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }

    /** On a busy machine, the first call needs longer for this than the harness waits for an answer. */
    private static void loadClasses(Channel channel) {
        try {
            askForName(channel, 60);
        } catch (StatusRuntimeException error) {
            System.err.println("The first call failed, as it does before a replica runs: " + error.getMessage());
        }
    }

    private static String askForName(Channel channel, int deadlineSeconds) {
        CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(deadlineSeconds, TimeUnit.SECONDS);
        return ClientCalls.blockingUnaryCall(channel, NAME_METHOD, options, Empty.getDefaultInstance()).getValue();
    }

    private static void call(Channel channel, HttpExchange exchange) throws IOException {
        try {
            answer(exchange, 200, askForName(channel, 5));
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
