import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { onTestFinished } from 'vitest';

export interface RecordingRelay {
  readonly host: string;
  readonly port: number;
  /** Returns the bytes that have passed, with each direction of each connection in one piece. */
  readonly recorded: () => Buffer;
}

/** Forwards connections to a port of this machine until the test ends, and records their bytes. */
export async function recordingRelay(port: number): Promise<RecordingRelay> {
  const host = '127.0.0.1';
  const flows = new Map<Socket, Buffer[]>();
  const forward = (from: Socket, to: Socket): void => {
    const chunks: Buffer[] = [];
    flows.set(from, chunks);
    from.on('data', (chunk: Buffer) => chunks.push(chunk)).on('error', () => to.destroy());
    from.pipe(to);
  };
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ host, port, noDelay: true });
    forward(near, far);
    forward(far, near);
  });
  await once(server.listen(0, host), 'listening');
  onTestFinished(() => {
    server.close();
    for (const socket of flows.keys()) socket.destroy();
  });
  return {
    host,
    port: (server.address() as AddressInfo).port,
    recorded: () => Buffer.concat([...flows.values()].flat()),
  };
}
