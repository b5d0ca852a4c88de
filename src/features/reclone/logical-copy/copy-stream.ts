import type { PgError } from '../../../runtime/errors.ts';
import { Backend } from '../../../wire/codes.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';
import { FrontendWriter } from '../../../wire/frontend.ts';

/** Rows are yielded in chunks of about CHUNK bytes. Reading from the server pauses at READ_AHEAD buffered bytes. */
const CHUNK = 64 * 1024;
const READ_AHEAD = 1024 * 1024;

/**
 * Yields the output of COPY … TO STDOUT in chunks of whole rows, with backpressure. Returns the number of rows, or
 * throws the server's error.
 */
export async function* copyOut(connection: ServerConnection, statement: string): AsyncGenerator<Buffer, number> {
  const chunks: Buffer[] = [];
  let gathered: Buffer[] = [];
  let size = 0;
  const state = { rows: 0, ended: false, failure: undefined as PgError | undefined };
  let wake: (() => void) | undefined;
  const flushChunk = (): void => {
    if (gathered.length > 0) chunks.push(Buffer.concat(gathered));
    gathered = [];
    size = 0;
    wake?.();
  };
  connection.request(new FrontendWriter(statement.length + 64).query(statement).take(), {
    message: (type, bytes, start, end) => {
      if (type === Backend.commandComplete) state.rows = rowsOf(bytes.toString('latin1', start + 5, end - 1));
      if (type !== Backend.copyData) return;
      gathered.push(Buffer.from(bytes.subarray(start + 5, end)));
      size += end - start - 5;
      if (size < CHUNK) return;
      flushChunk();
      if (chunks.length * CHUNK > READ_AHEAD) connection.pause();
    },
    done: (error) => {
      state.failure = error;
      state.ended = true;
      flushChunk();
    },
  });
  for (;;) {
    const chunk = chunks.shift();
    if (chunk !== undefined) {
      if (chunks.length * CHUNK < READ_AHEAD) connection.resume();
      yield chunk;
    } else if (state.failure !== undefined) throw state.failure;
    else if (state.ended) return state.rows;
    else await new Promise<void>((resolve) => (wake = resolve));
  }
}

/** Returns the row count of a command tag such as `COPY 5`. */
const rowsOf = (tag: string): number => Number(/^COPY (\d+)$/.exec(tag)?.[1] ?? 0);

/** A COPY … FROM STDIN in progress. */
export interface CopyIn {
  /** Sends data, and resolves when the connection is ready for more. The server's error is reported by `finish`. */
  write(bytes: Buffer): Promise<void>;
  /** Ends the COPY and returns the number of rows. Rejects with the server's error. */
  finish(): Promise<number>;
}

export function copyIn(connection: ServerConnection, statement: string): CopyIn {
  let rows = 0;
  const done = new Promise<number>((resolve, reject) => {
    connection.request(new FrontendWriter(statement.length + 64).query(statement).take(), {
      message: (type, bytes, start, end) => {
        if (type === Backend.commandComplete) rows = rowsOf(bytes.toString('latin1', start + 5, end - 1));
      },
      done: (error) => (error === undefined ? resolve(rows) : reject(error)),
    });
  });
  // Avoid an unhandled rejection. The caller receives the error from `finish`.
  done.catch(() => undefined);
  return {
    write: async (bytes) => {
      if (!connection.write(new FrontendWriter(bytes.length + 16).copyData(bytes).take())) await connection.drained();
    },
    finish: () => {
      connection.write(new FrontendWriter(16).copyDone().take());
      return done;
    },
  };
}
