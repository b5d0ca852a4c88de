import type { RunningCluster } from '../support/running-cluster.ts';
import type { TestPostgres } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';
import { OTHER_ROLE, SCHEMA, SESSIONS, type Program } from './program.ts';
import { Session, type Answer } from './session.ts';

/** One plain server, or a cluster. */
export interface Target {
  readonly uri: (session: number) => string;
  /** A superuser's URI for each server, bypassing any proxy. */
  readonly servers: readonly string[];
  /** A superuser's URI for changes that all servers must get. */
  readonly superuser: string;
  readonly faults?: Faults;
}

/** The faults to which a target exposes the sessions of a program. */
interface Faults {
  /** The URI for a session that they do not reach. */
  readonly listener: string;
  readonly disturbanceOf: (program: Program) => Disturbance;
  /** Whether the manual allows an error after a fault. */
  readonly explains: (error: string) => boolean;
}

export interface Disturbance {
  beforeRequest(): Promise<void>;
  end(): Promise<void>;
}

/** The results of a program on one target. */
export interface Observation {
  readonly answers: readonly Answer[];
  readonly notifications: readonly string[];
  /** The final schema and data of each server. */
  readonly contents: readonly (readonly string[])[];
}

export const OWNER = 'differential';
const asOwner = (uri: string): string => Object.assign(new URL(uri), { username: OWNER }).href;

export async function inSession<Result>(uri: string, work: (session: Session) => Promise<Result>): Promise<Result> {
  const session = await Session.open(uri);
  try {
    return await work(session);
  } finally {
    await session.close();
  }
}

async function createOwner(superuser: string, database: string): Promise<void> {
  await inSession(superuser, async (session) => {
    await session.rows(`CREATE ROLE ${OWNER} LOGIN; CREATE ROLE ${OTHER_ROLE} ROLE ${OWNER}`);
    await session.rows(`ALTER DATABASE ${database} OWNER TO ${OWNER}`);
  });
}

/** Gives an existing database of a plain server an ordinary owner. */
export async function preparePlain(plain: TestPostgres, database = 'postgres'): Promise<Target> {
  const superuser = plain.uri(database);
  await createOwner(superuser, database);
  return { uri: () => asOwner(superuser), servers: [superuser], superuser };
}

/**
 * Creates the cluster's database on the plain server, and gives both databases the same ordinary owner. The cluster
 * must have been started with `asSuperuser`.
 */
export async function prepareTargets(plain: TestPostgres, cluster: RunningCluster): Promise<[Target, Target]> {
  const { database } = cluster;
  const nodes = SESSIONS.slice(0, cluster.nodes).map((id) => cluster.node(id));
  if (database !== 'postgres') await inSession(plain.uri(), (session) => session.rows(`CREATE DATABASE ${database}`));
  await createOwner(nodes[0].uri, database);
  return [
    await preparePlain(plain, database),
    {
      uri: (session) => asOwner(nodes[session - 1].uri),
      servers: nodes.map(({ postgresUri }) => postgresUri),
      superuser: nodes[0].uri,
    },
  ];
}

/**
 * Lists a server's schema and data. Sequence values may differ between targets, so only their uniqueness is compared.
 */
const CONTENTS = `
SELECT c.relname, c.relkind, c.relacl,
  ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
    AND (NOT attisdropped OR c.relnamespace = 'public'::regnamespace) ORDER BY attnum),
  CASE WHEN c.relkind = 'r' THEN regexp_replace(query_to_xml(format(
    'SELECT to_jsonb(r) - ''id'' AS r FROM %s r ORDER BY 1', c.oid::regclass), true, true, '')::text, '<[^>]*>|\\s', '', 'g') END
FROM pg_class c WHERE c.relnamespace::regnamespace::text IN ('public', 'archive') ORDER BY 1;
SELECT 'repeated ids', count(*) - count(DISTINCT id) FROM log;
SELECT 'large object', oid, lomowner::regrole, lo_get(oid) FROM pg_largeobject_metadata ORDER BY oid`;

const LAST = 'last';

export async function run(target: Target, program: Program): Promise<Observation> {
  const { uri, servers, faults } = target;
  return await inSession(faults?.listener ?? uri(2), async (listener) => {
    await listener.rows(SCHEMA);
    await listener.rows('LISTEN c');
    const answers = await answersOf(target, program);
    if ((await listener.rows('SELECT gid FROM pg_prepared_xacts')).includes('p'))
      await listener.rows(`ROLLBACK PREPARED 'p'`);
    // When this NOTIFY returns, every node has committed all of the program's transactions.
    await listener.rows(`NOTIFY c, '${LAST}'`);
    await waitFor('the last notification arrives', () => listener.notifications.includes(LAST));
    const contents = await Promise.all(servers.map((server) => inSession(server, (one) => one.rows(CONTENTS))));
    return { answers, notifications: listener.notifications, contents };
  });
}

async function answersOf({ uri, faults }: Target, program: Program): Promise<Answer[]> {
  const disturbance = faults?.disturbanceOf(program);
  const sessions = new Map<number, Session>();
  const answers: Answer[] = [];
  let last: Session | undefined;
  try {
    for (const { session: number, requests } of program) {
      const session = sessions.get(number) ?? (await Session.open(uri(number)));
      sessions.set(number, session);
      // Only one transaction is open at a time, so that no statement waits.
      if (last !== session && last?.status !== 'I') await last?.send({ query: 'ROLLBACK' });
      last = session;
      for (const request of requests) {
        await disturbance?.beforeRequest();
        answers.push(await session.send(request));
      }
    }
    await disturbance?.end();
    // The next program must not meet the locks of a session that is still ending.
    for (const session of sessions.values())
      for (const query of ['ROLLBACK', 'DISCARD ALL']) await session.send({ query });
    return answers;
  } finally {
    await Promise.all([...sessions.values()].map((session) => session.close()));
  }
}
