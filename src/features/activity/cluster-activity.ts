import { setTimeout as delay } from 'node:timers/promises';
import * as z from 'zod';
import { PIDS_PER_NODE } from '../../catalog/sql/constants.ts';
import { toReport } from '../../cluster/error-reports.ts';
import { ACTIVITY_ACTIONS } from '../../cluster/messages.ts';
import type { ActivityAnswer, ActivityMessage, ActivityRequest } from '../../cluster/messages.ts';
import type { ClientAddress } from '../../ports/other-sessions.ts';
import { PgError } from '../../runtime/errors.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { NoLink, PendingRequests } from '../../runtime/pending-requests.ts';
import { backendOf, perform, readAddresses, readSharedObjects, recordRowVersions } from './local-activity.ts';
import type { ProxyWaits } from './local-activity.ts';
import type { SharedConnection } from './shared-connection.ts';

const ANSWER_TIMEOUT = 5000;
/** Milliseconds after which a member that has no link is asked again. */
const RETRY_DELAY = 100;
/** A seal, and the request in hexadecimal; see catalog/sql/monitoring/activity.sql. */
const NOTICE = /^([0-9a-f]{64}) ([0-9a-f]{1,400000})$/;

const ADDRESS = z.object({ mailbox: z.number(), token: z.string() });

/** Asks for the committed roles and databases of this server; see catalog/sql/roles/shared-objects.sql. */
const SHARED_OBJECTS = z.object({ action: z.literal('shared objects') });

/** Reports the tables whose xmin or ctid a query will return; see catalog/sql/monitoring/row-versions.sql. */
const ROW_VERSIONS = z.object({ action: z.literal('row versions'), tables: z.array(z.string()) });

/** Asks for the sessions of the other members; see catalog/sql/monitoring/cluster-sessions.sql. */
const SESSIONS = z.object({ action: z.literal('sessions'), role: z.string(), isSuperuser: z.boolean() });

/** Asks for a reload of all servers; see catalog/sql/jobs/server-settings.sql. */
const RELOAD = z.object({ action: z.literal('reload') });

const BACKEND_REQUEST = z.object({
  action: z.enum(ACTIVITY_ACTIONS).exclude(['vacuum']),
  /** Null for all nodes. */
  node: z.number().nullable(),
  pid: z.number(),
  role: z.string(),
  sequences: z.array(z.string()).optional(),
  isSuperuser: z.boolean(),
});

type NodeAnswer = ActivityAnswer & { readonly node: NodeId };

interface Options {
  readonly self: NodeId;
  readonly nodes: () => readonly NodeId[];
  readonly isMember: (node: NodeId) => boolean;
  /** Whether every node knows the actions `row versions` and `statements`. */
  readonly knowsNewActions: () => boolean;
  readonly send: (to: NodeId, message: ActivityMessage) => boolean;
  readonly connection: SharedConnection;
  readonly waits: ProxyWaits;
  /** Answers a request with the action `vacuum`. */
  readonly vacuum: (database: string, command: string) => Promise<string>;
  readonly reload: () => Promise<void>;
  readonly log: Logger;
}

const failure = (error: unknown): ActivityAnswer => ({
  error: toReport(error instanceof PgError ? error : new PgError('55000', (error as Error).message)),
});

/** Lists and signals the sessions of all nodes, for the SQL functions that ask for it (docs/internals/activity.md). */
export class ClusterActivity {
  readonly #options: Options;
  readonly #requests = new PendingRequests<ActivityAnswer>();
  /** The backends whose request is in progress, each with its next notice. A backend waits only for its latest. */
  readonly #next = new Map<number, string | undefined>();
  /** For each backend whose session a router has moved here, the process ID that its client got at login. */
  readonly #formerPids = new Map<number, number>();
  /** The clients of this node's backends. PostgreSQL knows only the proxy's address. */
  readonly #addresses = new Map<number, ClientAddress>();

  constructor(options: Options) {
    this.#options = options;
  }

  setFormerPid(pid: number, formerPid: number | undefined): void {
    if (formerPid === undefined) this.#formerPids.delete(pid);
    else this.#formerPids.set(pid, formerPid);
  }

  setAddress(pid: number, address: ClientAddress | undefined): void {
    if (address === undefined) this.#addresses.delete(pid);
    else this.#addresses.set(pid, address);
  }

  /** Asks another member to run ANALYZE or VACUUM (features/vacuum/). Rejects if it does not answer. */
  askToVacuum(node: NodeId, database: string, command: string): Promise<ActivityAnswer> {
    return this.#ask(node, { action: 'vacuum', database, role: '', pid: 0, command }, true);
  }

  async answer(database: string, backend: number, notice: string): Promise<void> {
    const isBusy = this.#next.has(backend);
    this.#next.set(backend, notice);
    if (isBusy) return;
    for (let next; (next = this.#next.get(backend)) !== undefined;) {
      this.#next.set(backend, undefined);
      await this.#answer(database, backend, next).catch((error: unknown) => {
        this.#options.log.warn({ err: error, pid: backend }, 'could not answer a request about sessions');
      });
    }
    this.#next.delete(backend);
  }

  async onMessage(from: NodeId, message: ActivityMessage): Promise<void> {
    const { id } = message;
    if (message.t === 'activity') {
      this.#requests.onAnswer(from, id, message);
      return;
    }
    this.#options.send(from, { t: 'activity', id, ...(await this.#askHere(message, false).catch(failure)) });
  }

  async #answer(database: string, backend: number, notice: string): Promise<void> {
    const { connection, log } = this.#options;
    const content = await this.#unseal(database, backend, notice);
    if (content === undefined) {
      log.debug({ pid: backend }, 'ignored a request about sessions without a valid seal');
      return;
    }
    const request: unknown = JSON.parse(content);
    const { mailbox, token } = ADDRESS.parse(request);
    const answer = await this.#perform(database, request);
    await connection.run(database, (client) =>
      client.ask('SELECT multimaster.post($1, $2, $3)', [mailbox, token, Buffer.from(JSON.stringify(answer))]),
    );
  }

  async #perform(database: string, request: unknown): Promise<ActivityAnswer | ActivityAnswer[]> {
    if (SHARED_OBJECTS.safeParse(request).success)
      return await this.#options.connection.run(database, readSharedObjects).catch(failure);
    if (RELOAD.safeParse(request).success) return await this.#options.reload().then(() => ({}), failure);
    const { data: report } = ROW_VERSIONS.safeParse(request);
    if (report !== undefined) return await this.#reportRowVersions({ ...report, database, role: '', pid: 0 });
    const { data: listing } = SESSIONS.safeParse(request);
    if (listing !== undefined) return await this.#listSessions(database, listing);
    return await this.#askNodes(database, BACKEND_REQUEST.parse(request));
  }

  /** A member that has no link is awaited as a commit would await it: until it answers, or is excluded. */
  async #listSessions(database: string, { role, isSuperuser }: z.infer<typeof SESSIONS>): Promise<NodeAnswer[]> {
    const { self, nodes, isMember, connection } = this.#options;
    const expiry = performance.now() + ANSWER_TIMEOUT;
    const ask = async (node: NodeId): Promise<NodeAnswer[]> => {
      while (isMember(node)) {
        try {
          const answer = await this.#ask(node, { action: 'activity', database, role, pid: 0 }, isSuperuser);
          return [{ ...answer, node }];
        } catch (error) {
          if (error instanceof NoLink && performance.now() < expiry) await delay(RETRY_DELAY);
          else if (isMember(node)) return [{ node, ...failure(error) }];
        }
      }
      return [];
    };
    const peers = nodes().filter((node) => node !== self);
    const own = connection
      .run(database, async (client) => ({ rows: await readAddresses(client, role, this.#addresses) }))
      .catch(failure)
      .then((answer) => ({ ...answer, node: self }));
    return (await Promise.all([own, ...peers.map(ask)])).flat();
  }

  /** This node records the report last, because its record lets other sessions proceed without a report. */
  async #reportRowVersions(request: ActivityRequest): Promise<ActivityAnswer> {
    const { self, nodes, isMember, knowsNewActions, connection, log } = this.#options;
    const told = nodes()
      .filter((node) => node !== self && isMember(node) && knowsNewActions())
      .map(async (node) => {
        const { error } = await this.#ask(node, request, true).catch(failure);
        if (error !== undefined) log.warn({ peer: node, error }, 'could not report the use of xmin or ctid');
      });
    await Promise.all(told);
    return {
      rows: await connection.run(request.database, (client) => recordRowVersions(client, request.tables, true)),
    };
  }

  async #askNodes(
    database: string,
    { node: only, isSuperuser, ...request }: z.infer<typeof BACKEND_REQUEST>,
  ): Promise<ActivityAnswer[]> {
    const asked = this.#options
      .nodes()
      .filter((node) => node === (only ?? node))
      .map(async (node) => ({
        node,
        ...(await this.#ask(node, { ...request, database }, isSuperuser).catch(failure)),
      }));
    return await Promise.all(asked);
  }

  async #unseal(database: string, backend: number, notice: string): Promise<string | undefined> {
    const found = NOTICE.exec(notice);
    if (found === null) return undefined;
    const [, seal, hex] = found;
    const { rowCount } = await this.#options.connection.run(database, (client) =>
      client.ask('SELECT WHERE multimaster.seal_of($1) = $2', [`activity ${backend} ${hex}`, seal]),
    );
    return rowCount === 1 ? Buffer.from(hex, 'hex').toString() : undefined;
  }

  async #ask(node: NodeId, request: ActivityRequest, isSuperuser: boolean): Promise<ActivityAnswer> {
    const { self, isMember, knowsNewActions, send } = this.#options;
    if (node === self) return await this.#askHere(request, true);
    if (request.action === 'statements' && !knowsNewActions())
      throw new PgError('55000', 'the upgrade of the cluster is not complete');
    // A node that is not a member may have missed a renaming of roles, so that the name means another role there.
    const absent = [self, node].find((one) => !isMember(one));
    if (absent !== undefined && !isSuperuser && request.action !== 'find')
      throw new PgError('55000', `node ${absent} is not a member of the cluster`, {
        hint: `Connect to node ${node}, or use a superuser.`,
      });
    return await this.#requests.ask(node, ANSWER_TIMEOUT, (id) => send(node, { t: 'want-activity', id, ...request }));
  }

  async #askHere(request: ActivityRequest, isOwn: boolean): Promise<ActivityAnswer> {
    const { self, connection, waits, vacuum } = this.#options;
    const { action } = request;
    if (action === 'vacuum') return { rows: await vacuum(request.database, request.command ?? '') };
    const expiry = performance.now() + ANSWER_TIMEOUT;
    return await connection.run(request.database, async (client) => {
      // A late signal could hit a later statement.
      if (performance.now() > expiry) throw new Error(`node ${self} did not answer in time`);
      const moved = [...this.#formerPids].flatMap(([pid, former]) => (former === request.pid ? pid : []));
      const isQualified = Math.floor(request.pid / PIDS_PER_NODE) === self;
      const pid = isQualified ? request.pid % PIDS_PER_NODE : await backendOf(client, request.pid, moved);
      const known = { waits, addresses: this.#addresses, isHere: isOwn && pid === request.pid };
      return { rows: await perform(client, { ...request, action, pid }, known) };
    });
  }
}
