import { HOST, PortPlan, portProblem } from '../../src/cli/dev/ports.ts';
import { createServer } from 'node:net';

/** The ports are below the ephemeral range, so that no outgoing connection takes one before it is used. */
const LOWEST = 10_000;
const HIGHEST = 32_000;
/**
 * Concurrent test files draw from separate ranges, because another file could take a free port before it is used. Each
 * range leaves room for the ports that a playground derives from its first port.
 */
const RANGES = 4;
const RANGE = Math.floor((HIGHEST - LOWEST) / RANGES);
const DERIVED = 1000;
const BEGIN = LOWEST + (Number(process.env['VITEST_POOL_ID'] ?? 1) % RANGES) * RANGE;

/** Older ports are forgotten, so that a long run does not use up its range. */
const MOST_GIVEN = 1200;

type Draw = (derive: (port: number) => number[]) => Promise<number>;

/**
 * Returns a function that draws a candidate such that all the ports that `derive` returns for it are free. It does not
 * give one of the last `most` ports again, even if nothing listens on that port yet.
 */
export function portDrawer(candidate: () => number, problemOf: typeof portProblem, most: number): Draw {
  const given = new Set<number>();
  return async (derive) => {
    for (;;) {
      const drawn = candidate();
      const ports = derive(drawn);
      if (ports.some((port) => given.has(port))) continue;
      for (const port of ports) given.add(port);
      for (const port of given) if (given.size > most) given.delete(port);
      const problems = await Promise.all(ports.map(problemOf));
      if (problems.every((problem) => problem === undefined)) return drawn;
    }
  };
}

const draw = portDrawer(randomPort, portProblem, MOST_GIVEN);

/** A port that nothing listens on. */
export const freePort = (): Promise<number> => draw((port) => [port]);

/** A first port for `pgmm dev up --port`, such that all the ports derived from it are free. */
export const freeFirstPort = (nodes: number): Promise<number> =>
  draw((first) => new PortPlan(first, nodes).purposes(true).map(({ port }) => port));

/** Takes a port until the returned function is called. */
export async function occupy(port: number): Promise<() => Promise<void>> {
  const server = createServer();
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject);
    server.listen(port, HOST, resolve);
  });
  return () => new Promise((resolve) => server.close(() => resolve()));
}

function randomPort(): number {
  return BEGIN + Math.floor(Math.random() * (RANGE - DERIVED));
}
