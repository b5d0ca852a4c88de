import type { BackendList, LoginsMessage } from '../../cluster/messages.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { FailureLog } from '../../runtime/failure-log.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { PendingRequests } from '../../runtime/pending-requests.ts';

const ANSWER_TIMEOUT = 3000;

/** The role is tested too, so that an ordinary role cannot hide behind an application_name. */
const BACKENDS = {
  name: 'pgmm_backends',
  text: `SELECT current_setting('port')::int AS port, coalesce(json_agg(b), '[]') AS backends FROM (
    SELECT a.pid, (extract(epoch FROM a.backend_start) * 1000000)::int8 AS start,
      r.rolname = $1 AS "isRole", d.datname = $2 AS "isDatabase"
    FROM pg_stat_get_activity(NULL) a JOIN pg_authid r ON r.oid = a.usesysid JOIN pg_database d ON d.oid = a.datid
    WHERE a.backend_type = 'client backend'
      AND (a.application_name LIKE 'pgmm%' AND r.rolname = session_user) IS NOT TRUE
  ) b WHERE "isRole" OR "isDatabase"`,
};

interface Options {
  readonly self: NodeId;
  readonly send: (to: NodeId, message: LoginsMessage) => boolean;
  readonly run: <Result>(task: (client: ControlClient) => Promise<Result>) => Promise<Result>;
  readonly log: Logger;
}

/** Lists the client backends of a role or a database on any node. An empty name matches none. */
export class BackendLists {
  readonly #options: Options;
  readonly #requests = new PendingRequests<BackendList | undefined>();
  readonly #failures: FailureLog;

  constructor(options: Options) {
    this.#options = options;
    this.#failures = new FailureLog(options.log, 'could not list the sessions of a node');
  }

  async here(role: string, database: string): Promise<BackendList> {
    const query = { ...BACKENDS, values: [role, database] };
    return (await this.#options.run((client) => client.ask<BackendList>(query))).rows[0];
  }

  /** Resolves to undefined if the node or its server does not answer. */
  async of(node: NodeId, role: string, database: string): Promise<BackendList | undefined> {
    const { self, send } = this.#options;
    try {
      if (node === self) return await this.here(role, database);
      return await this.#requests.ask(node, ANSWER_TIMEOUT, (id) =>
        send(node, { t: 'want-logins', id, role, database }),
      );
    } catch (error) {
      this.#failures.add(error, { peer: node });
      return undefined;
    }
  }

  async onMessage(from: NodeId, message: LoginsMessage): Promise<void> {
    const { self, send } = this.#options;
    const { id } = message;
    if (message.t === 'logins') this.#requests.onAnswer(from, id, message.list);
    else send(from, { t: 'logins', id, list: await this.of(self, message.role, message.database) });
  }
}
