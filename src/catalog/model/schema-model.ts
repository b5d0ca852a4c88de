import type { ClientBase } from 'pg';
import type { LockSchemaChanges, Role, SchemaCursor } from '../../sql/scopes/schema.ts';
import type { SideEffects } from '../../sql/side-effects.ts';
import { affectsSafety, analyzeSafety, listSafetyRelations, withImplicitLocks } from '../safety.ts';
import type { FunctionSafety } from '../safety.ts';
import { findIndirectReads } from '../indirect-reads.ts';
import { withImplicitWriters } from '../read-only-writers.ts';
import { analyzeSideEffects } from '../side-effects.ts';
import { ChangeLog } from './change-log.ts';
import { ObjectCache } from './object-cache.ts';
import { BUILT_INS, FUNCTIONS, IMPLICIT_CALLS, ROLES, SCHEMAS, TYPES, WHOLE_LIST } from './objects.ts';
import type { BuiltIns, Definitions, FunctionDefinition, ImplicitCalls } from './objects.ts';
import type { SchemaDefinition, TypeDefinition } from './objects.ts';
import { FIRST_USER_OID, OidQuery } from './query.ts';
import { RELATIONS, type RelationDefinition } from './relations.ts';
import { SessionDependenceCache } from './session-dependence.ts';
import { SequenceNameList } from './sequence-names.ts';
import { SchemaEffectsCache } from './session-effects.ts';
import { findStoredXids } from './stored-xids.ts';

const CONSTRAINED_DOMAINS = `ARRAY(
  SELECT contypid FROM pg_catalog.pg_constraint WHERE conrelid = 0 AND contypid >= ${FIRST_USER_OID})`;

type Fingerprints = Record<'schemas' | 'functions' | 'types' | 'roles' | 'calls', string>;

/**
 * The parameter lists the types that the model has. pg_type is not scanned for new types, because it has two rows for
 * each table. A new type can affect safety only if it is a domain with a constraint, and an index finds those.
 */
const FINGERPRINTS = new OidQuery<Fingerprints & { domains: number[] }>(
  'fingerprints',
  `SELECT ${SCHEMAS.fingerprint()} AS schemas, ${FUNCTIONS.fingerprint()} AS functions, ${ROLES.fingerprint()} AS roles,
    ${IMPLICIT_CALLS.fingerprint()} AS calls, ${TYPES.fingerprint('o.oid = ANY ($1 || c.domains)')} AS types, c.domains
  FROM (SELECT ${CONSTRAINED_DOMAINS} AS domains OFFSET 0) c`,
);

/**
 * The proxy's copy of one database's schema, from which safety, side effects and scopes are computed
 * (docs/internals/schema-model.md). Its queries read only catalogs, wait for no table lock and run no user code.
 *
 * Calls of `open`, `refresh` and `sideEffects` must not overlap. A failed call can be repeated.
 */
export class SchemaModel {
  readonly #client: ClientBase;
  readonly #log = new ChangeLog();
  readonly #dependence = new SessionDependenceCache();
  readonly #sequenceNames = new SequenceNameList();
  readonly #effects = new SchemaEffectsCache();
  readonly #relations: ObjectCache<RelationDefinition>;
  readonly #functions: ObjectCache<FunctionDefinition>;
  readonly #types: ObjectCache<TypeDefinition>;
  readonly #schemas: ObjectCache<SchemaDefinition>;
  readonly #roles: ObjectCache<readonly Role[]>;
  readonly #implicitCalls: ObjectCache<ImplicitCalls>;
  readonly #builtIns: ObjectCache<BuiltIns>;
  /** The table of each unique or exclusion index. A rename locks only the index, but changes its table's keys. */
  readonly #tablesOfKeys = new Map<number, number>();
  /** The types that reloaded columns and domains use, and that have yet to be looked up. */
  readonly #missingTypes = new Set<number>();
  /** The last result of `analyzeSafety`, until an object that it depends on changes. */
  #analyzed: FunctionSafety | undefined;
  /** The last result of `refresh`, until any object other than a role changes. */
  #safety: FunctionSafety | undefined;

  /** `client` must be a superuser's connection. */
  constructor(client: ClientBase) {
    this.#client = client;
    const log = this.#log;
    const invalidateSafety = (): void => {
      this.#safety = this.#analyzed = undefined;
      this.#effects.invalidate();
    };
    this.#relations = new ObjectCache(client, RELATIONS, (oid, before, now) => {
      for (const key of before?.keys ?? []) this.#tablesOfKeys.delete(key.oid);
      for (const key of now?.keys ?? []) this.#tablesOfKeys.set(key.oid, oid);
      for (const { type } of now?.columns ?? []) this.#requireType(type);
      log.relationChanged(oid, before, now);
      this.#effects.relationChanged(oid);
      this.#sequenceNames.relationChanged(oid, before, now);
      this.#dependence.relationChanged(oid, before?.rowExpressions, now?.rowExpressions);
      this.#safety = undefined;
      if ([before, now].some((relation) => relation !== undefined && affectsSafety(relation))) invalidateSafety();
    });
    this.#functions = new ObjectCache(client, FUNCTIONS, (oid, before, now) => {
      log.functionChanged(oid, before, now);
      this.#dependence.invalidate();
      invalidateSafety();
    });
    this.#types = new ObjectCache(client, TYPES, (oid, before, now) => {
      if (now !== undefined) this.#requireType(now.base);
      log.typeChanged(oid, before, now);
      if ((before?.checks ?? now?.checks) !== undefined) this.#dependence.invalidate();
      invalidateSafety();
    });
    this.#schemas = new ObjectCache(client, SCHEMAS, (oid, before, now) => {
      if (before?.name !== now?.name || before?.users.join() !== now?.users.join()) log.inputChanged(oid);
      invalidateSafety();
    });
    this.#roles = new ObjectCache(client, ROLES, () => log.generalChanged());
    this.#implicitCalls = new ObjectCache(client, IMPLICIT_CALLS, () => {
      log.generalChanged();
      invalidateSafety();
    });
    this.#builtIns = new ObjectCache(client, BUILT_INS, () => {
      log.restart();
      // Whether a function in language `internal` may write depends on the built-in function with the same symbol.
      this.#functions.invalidate();
      this.#dependence.invalidate();
      invalidateSafety();
    });
  }

  get relationCount(): number {
    return this.#relations.byOid.size;
  }

  /**
   * Loads only the objects that safety depends on, so that a large database opens quickly. Side effects and scopes are
   * incomplete until the result of `findChanged` has been passed to `refresh`.
   */
  async open(): Promise<FunctionSafety> {
    const safety = await this.refresh([WHOLE_LIST, ...(await listSafetyRelations(this.#client))]);
    return { ...safety, sequenceNames: undefined };
  }

  /**
   * Compares all relations, types and built-in objects with the catalogs, and returns the argument for `refresh` that
   * makes the model current. May run beside any other call.
   */
  async findChanged(): Promise<number[]> {
    const others = [...(await this.#builtIns.findChanged()), ...(await this.#types.findChanged())];
    return [...(others.length > 0 ? [WHOLE_LIST] : []), ...(await this.#relations.findChanged())];
  }

  /**
   * Reloads the changed relations among `oids`, and all changed objects of other kinds. Returns the same object as
   * before if nothing but roles has changed. Unless `oids` includes WHOLE_LIST, the built-in objects are not compared,
   * and a new type is loaded only if it has a constraint or a column uses it.
   */
  async refresh(oids: readonly number[]): Promise<FunctionSafety> {
    const client = this.#client;
    if (oids.includes(WHOLE_LIST)) {
      await this.#builtIns.refresh([WHOLE_LIST]);
      await this.#types.refresh(await this.#types.findChanged());
    }
    // WHOLE_LIST matches no type. Without it, the query would be skipped if the model had no types.
    const knownTypes = [WHOLE_LIST, ...this.#types.byOid.keys()];
    const [{ schemas, functions, types, roles, calls, domains }] = await FINGERPRINTS.run(client, knownTypes);
    await this.#schemas.refreshAll(schemas);
    await this.#functions.refreshAll(functions);
    await this.#types.refreshAll(types, new Set([...knownTypes, ...domains]));
    await this.#roles.refreshAll(roles);
    await this.#implicitCalls.refreshAll(calls);
    await this.#relations.refresh(new Set(oids.flatMap((oid) => [oid, this.#tablesOfKeys.get(oid) ?? oid])));
    await this.#loadMissingTypes();
    const wasAnalyzed = this.#analyzed !== undefined;
    this.#analyzed ??= await analyzeSafety(client, this.#definitions);
    this.#analyzed = await withImplicitLocks(client, this.#definitions, this.#analyzed);
    const readOnlyWriters = await withImplicitWriters(client, this.#definitions, this.#analyzed.readOnlyWriters);
    this.#analyzed = { ...this.#analyzed, readOnlyWriters };
    // Any table can get a trigger that calls such a function.
    const mayFire = wasAnalyzed && (this.#analyzed.storedXids?.functions.length ?? 0) > 0;
    if (
      this.#safety?.hiddenAdvisory !== this.#analyzed.hiddenAdvisory ||
      this.#safety.readOnlyWriters !== readOnlyWriters
    )
      this.#safety = {
        ...this.#analyzed,
        ...(mayFire && { storedXids: await findStoredXids(client, this.#definitions) }),
        dependsOnSession: await this.#dependence.read(client),
        sessionEffects: await this.#effects.read(this.#definitions),
        sequenceNames: this.#sequenceNames.read(this.#definitions),
      };
    return this.#safety;
  }

  /** Runs side-effect analysis. Returns undefined if no statement in this database can use the fast path. */
  async sideEffects(): Promise<SideEffects | undefined> {
    const found = await analyzeSideEffects(this.#definitions);
    return found && { ...found, indirect: await findIndirectReads(this.#definitions) };
  }

  /** Returns the next page of changes for a copy of the lock schema. */
  lockSchema(after: SchemaCursor | undefined): LockSchemaChanges {
    return this.#log.read(this.#definitions, after);
  }

  #requireType(oid: number): void {
    if (oid >= FIRST_USER_OID && !this.#types.byOid.has(oid)) this.#missingTypes.add(oid);
  }

  async #loadMissingTypes(): Promise<void> {
    // Loading a domain can add its base type to the set.
    while (this.#missingTypes.size > 0) {
      const oids = [...this.#missingTypes];
      await this.#types.refresh(oids);
      for (const oid of oids) this.#missingTypes.delete(oid);
    }
  }

  get #definitions(): Definitions {
    return {
      relations: this.#relations.byOid,
      functions: this.#functions.byOid,
      types: this.#types.byOid,
      schemas: this.#schemas.byOid,
      roles: this.#roles.byOid.get(WHOLE_LIST)!,
      implicitCalls: this.#implicitCalls.byOid.get(WHOLE_LIST)!,
      builtIns: this.#builtIns.byOid.get(WHOLE_LIST)!,
    };
  }
}
