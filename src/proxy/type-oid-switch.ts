import { switchTypeOids } from '../catalog/install.ts';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import type { Logger } from '../runtime/log.ts';

/** Applies a change of the cluster's `type_oids` to the open databases. Any other gets it when it is opened. */
export class TypeOidSwitch {
  readonly #config: Config;
  readonly #log: Logger;
  #applied: Config['typeOids'];

  constructor(config: Config, log: Logger) {
    this.#config = config;
    this.#log = log;
    this.#applied = config.typeOids;
  }

  /** Called periodically, one call at a time, while the server is up, so that a failed attempt is repeated. */
  async poll(databases: readonly string[]): Promise<void> {
    const { typeOids } = this.#config;
    if (typeOids === this.#applied) return;
    try {
      for (const database of databases) {
        const client = await connect(this.#config, database, 'pgmm type oids');
        await switchTypeOids(client, typeOids).finally(() => client.end());
      }
      this.#applied = typeOids;
    } catch (error) {
      this.#log.warn({ err: error }, `could not change type_oids to ${typeOids} yet`);
    }
  }
}
