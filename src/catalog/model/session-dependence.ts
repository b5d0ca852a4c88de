import type { ClientBase } from 'pg';
import type { SessionDependence } from '../../sql/names.ts';
import { sessionDependence } from '../sql/fragments.ts';
import { OidQuery, pages } from './query.ts';

const ANALYZE = new OidQuery<{ names: string[] | null; of_user: boolean }>(
  'session dependence',
  sessionDependence('e.relation = ANY ($1)'),
);
const RELATIONS_PER_QUERY = 1000;
/** The value of `relation` for the constraints of domains. */
const DOMAINS = 0;

/**
 * Tracks the session state that checks, generated columns and indexes depend on. The analysis is SQL, because sessions
 * also run it while the model is stale (catalog/sql/replay/session-state.sql).
 */
export class SessionDependenceCache {
  /** The relations that have such expressions. */
  readonly #relations = new Set([DOMAINS]);
  readonly #unanalyzed = new Set<number>();
  #isValid = false;
  #found: SessionDependence | undefined;

  /** Records the versions of a relation's expressions before and after a change. */
  relationChanged(oid: number, before: readonly string[] = [], now: readonly string[] = []): void {
    if (now.length === 0) this.#relations.delete(oid);
    else this.#relations.add(oid);
    if (now.some((version) => !before.includes(version))) this.#unanalyzed.add(oid);
    // The result does not show which expression it is due to, so a removal requires a new analysis.
    if (this.#found !== undefined && before.some((version) => !now.includes(version))) this.invalidate();
  }

  /** Called when a function or domain has changed. */
  invalidate(): void {
    this.#isValid = false;
  }

  async read(client: ClientBase): Promise<SessionDependence | undefined> {
    let found = this.#isValid ? this.#found : undefined;
    for (const page of pages(this.#isValid ? this.#unanalyzed : this.#relations, RELATIONS_PER_QUERY)) {
      const [{ names, of_user: ofUser }] = await ANALYZE.run(client, page);
      if (names === null) continue;
      const all = new Set([...names, ...(found?.names ?? [])]);
      found = { names: [...all].sort(), ofUser: ofUser || found?.ofUser === true };
    }
    this.#unanalyzed.clear();
    this.#isValid = true;
    return (this.#found = found);
  }
}
