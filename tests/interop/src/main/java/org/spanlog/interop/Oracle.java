package org.spanlog.interop;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonObject;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

/**
 * A command for RocketMQ's own store:
 *
 * <pre>
 * read  ROOT PATHS SEGMENT_LEN QUEUE_FILE_LEN [name=value...]
 * deliver ROOT PATHS SEGMENT_LEN QUEUE_FILE_LEN [name=value...]
 * write ROOT PATHS SEGMENT_LEN QUEUE_FILE_LEN SCRIPT [--halt] [name=value...]
 * </pre>
 *
 * PATHS are the directories of the commit log, separated by commas. Lengths are in bytes.
 * {@code name=value} sets any other property of MessageStoreConfig. All commands start the store
 * like a broker, print a single JSON document to standard output, and shut the store down. With
 * --halt the process ends without a shutdown, as in a crash. The exit code is 0 on success.
 */
public final class Oracle {
    private Oracle() {
    }

    public static void main(String[] arguments) {
        PrintStream answer = System.out;
        System.setOut(System.err);
        int code = 1;
        try {
            answer.println(gson().toJson(run(new ArrayList<>(List.of(arguments)))));
            answer.flush();
            code = 0;
        } catch (Throwable failure) {
            failure.printStackTrace();
        }
        // Some threads of the store do not end on shutdown.
        Runtime.getRuntime().halt(code);
    }

    private static JsonObject run(List<String> arguments) throws Exception {
        String command = arguments.remove(0);
        boolean halt = arguments.remove("--halt");
        String script = command.equals("write") ? arguments.remove(4) : null;
        OpenStore store = OpenStore.open(arguments);
        JsonObject answer = switch (command) {
            case "read" -> Reading.all(store);
            case "write" -> Writing.run(store, script);
            case "deliver" -> {
                Version.deliver(store.store());
                yield new JsonObject();
            }
            default -> throw new IllegalArgumentException("unknown command " + command);
        };
        if (!halt) {
            store.shutdown();
        }
        return answer;
    }

    private static Gson gson() {
        return new GsonBuilder().disableHtmlEscaping().serializeNulls().create();
    }

    /** Formats bytes as lower-case hexadecimal digits. */
    static String hex(byte[] bytes) {
        StringBuilder text = new StringBuilder(bytes.length * 2);
        for (byte one : bytes) {
            text.append(String.format("%02x", one));
        }
        return text.toString();
    }

    static byte[] utf8(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
