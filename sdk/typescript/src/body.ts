import type { IncomingMessage } from "node:http";
import { addAbortSignal } from "node:stream";

/** A shorter body arrives whole even if nobody reads it, and so frees its connection. */
const BUFFER_BYTES = 64 << 10;

/** Closes the connection of a longer body that the program has dropped, as the global `fetch` does. */
const abandoned = new FinalizationRegistry((message: IncomingMessage) => message.destroy());

export interface BodyObserver {
  /** Returns what the program gets. */
  onChunk(chunk: Buffer): Buffer;
  /** The instance has sent all, or is waiting for the program to read. */
  onIdle(): void;
  /** May return text to append. */
  onEnd(): string | undefined;
  /** The connection broke, or the signal aborted. Returns the body's last text, or throws the error for the reader. */
  onBreak(cause: unknown): Promise<string>;
}

/** Makes the body of a response into the kind of stream that `fetch` returns. */
export function toStream(
  message: IncomingMessage,
  signal: AbortSignal,
  observer: BodyObserver,
): ReadableStream<Uint8Array> {
  const chunks = addAbortSignal(signal, message)[Symbol.asyncIterator]();
  let isCancelled = false;
  const stream = new ReadableStream<Uint8Array>(
    {
      async pull(controller) {
        let last: string | undefined;
        try {
          const { done, value } = await chunks.next();
          if (isCancelled) return;
          if (!done) {
            controller.enqueue(new Uint8Array(observer.onChunk(value)));
            if (message.complete || (controller.desiredSize ?? 0) <= 0) observer.onIdle();
            return;
          }
          last = observer.onEnd();
        } catch (cause) {
          // The observer may have refused a chunk of a connection that still works.
          message.destroy();
          if (isCancelled) return;
          last = await observer.onBreak(cause);
          if (isCancelled) return;
        }
        if (last) controller.enqueue(new TextEncoder().encode(last));
        controller.close();
      },
      cancel() {
        isCancelled = true;
        observer.onIdle();
        message.destroy();
      },
    },
    { highWaterMark: BUFFER_BYTES, size: (chunk) => chunk?.length ?? 0 },
  );
  abandoned.register(stream, message);
  return stream;
}
