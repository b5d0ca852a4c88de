import { literal, quote } from '../../runtime/sql-text.ts';
import { child, descendants, flag, list, parseBytes, text, type Node, type RawStatement } from '../../sql/parser.ts';

/**
 * A copy is restored with the proxy's role, so no ordinary role's code may run meanwhile, except where PostgreSQL runs
 * it as the table's owner in a security-restricted operation: in index builds and ANALYZE. Nobody else uses the new
 * database yet, so the guard changes its catalogs:
 *
 * - Each function of an ordinary role has an invalid SET clause, which makes every call fail. It is taken off only
 *   for index builds and ANALYZE.
 * - The constraints of domains are waived (catalog/sql/waived-checks.ts), because reading a constant can run them.
 * - An ordinary role cannot run schema statements, by which an index function could undo the other two.
 */

const BLOCKED = 'pgmm_copy ';
const BLOCKING_CLAUSE = `statement_timeout=${BLOCKED}`;

const block = (condition: string): string => `
  UPDATE pg_proc p SET proconfig = p.proconfig || ('${BLOCKING_CLAUSE}' || p.oid::regprocedure::text)
  WHERE ${condition} AND p.prokind = 'f' AND NOT EXISTS (
      SELECT FROM unnest(p.proconfig) c WHERE starts_with(c, '${BLOCKING_CLAUSE}'))
    AND p.prolang NOT IN (SELECT l.oid FROM pg_language l WHERE l.lanname IN ('c', 'internal'))
    AND NOT (SELECT r.rolsuper FROM pg_roles r WHERE r.oid = p.proowner)`;

const unblock = (condition: string): string => `
  UPDATE pg_proc p SET proconfig = nullif(trim_array(p.proconfig, 1), '{}')
  WHERE p.oid >= 16384 AND starts_with(p.proconfig[cardinality(p.proconfig)], '${BLOCKING_CLAUSE}') AND ${condition}`;

const PINNED = 'SET search_path = pg_catalog, pg_temp';

/** With `trustsRoles`, functions are not blocked. A dump gives a function its owner right after creating it. */
export const installGuard = (trustsRoles: boolean): string => `
CREATE FUNCTION multimaster.copy_block(function oid DEFAULT NULL) RETURNS void LANGUAGE plpgsql ${PINNED} AS $function$
BEGIN
  IF ${trustsRoles} THEN RETURN; END IF;
  ${block('p.oid BETWEEN coalesce(function, 16384) AND coalesce(function, 4294967295)')};
END
$function$;
-- Reading a constant of a range type runs its canonical function.
CREATE FUNCTION multimaster.copy_unblock() RETURNS void LANGUAGE sql ${PINNED} AS $function$
  ${unblock('p.oid NOT IN (SELECT r.rngcanonical::oid FROM pg_range r)')}
$function$;
CREATE FUNCTION multimaster.on_copy_statement() RETURNS event_trigger LANGUAGE plpgsql ${PINNED} AS $function$
BEGIN
  IF NOT (SELECT r.rolsuper FROM pg_roles r WHERE r.rolname = current_user) THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('a function of role %I cannot run %s during a logical copy', current_user, tg_tag);
  END IF;
  IF tg_event = 'ddl_command_start' THEN RETURN; END IF;
  IF tg_tag = 'ALTER FUNCTION' THEN
    PERFORM multimaster.copy_block(c.objid) FROM pg_event_trigger_ddl_commands() c;
  ELSIF tg_tag IN ('CREATE DOMAIN', 'ALTER DOMAIN') THEN
    PERFORM multimaster.waive_domain_checks();
  END IF;
END
$function$;
CREATE EVENT TRIGGER pgmm_copy_start ON ddl_command_start EXECUTE FUNCTION multimaster.on_copy_statement();
CREATE EVENT TRIGGER pgmm_copy_end ON ddl_command_end EXECUTE FUNCTION multimaster.on_copy_statement();
ALTER EVENT TRIGGER pgmm_copy_start ENABLE ALWAYS;
ALTER EVENT TRIGGER pgmm_copy_end ENABLE ALWAYS`;

export const UNBLOCK = 'SELECT multimaster.copy_unblock();';
const BLOCK = 'SELECT multimaster.copy_block();';

export const REMOVE_GUARD = `${unblock('true')};
SELECT multimaster.restore_domain_checks();
DROP EVENT TRIGGER pgmm_copy_start;
DROP EVENT TRIGGER pgmm_copy_end;
DROP FUNCTION multimaster.on_copy_statement, multimaster.copy_block, multimaster.copy_unblock`;

/** Replaces the error of a blocked function with one that says how to go on. */
export function explained(error: unknown): unknown {
  const name = new RegExp(`"statement_timeout": "${BLOCKED}(.*)"$`, 's').exec((error as Error).message)?.[1];
  if (name === undefined) return error;
  return new Error(
    `a logical copy would run function ${name} of an ordinary role as a superuser: take a physical copy, or set ` +
      'reclone.trust_roles on this node if you trust all roles as superusers',
    { cause: error },
  );
}

/** Adapts the statements that follow the rows: index builds may call functions, and no row is checked. */
export function guarded(script: string): string {
  const bytes = Buffer.from(script);
  const statements = parseBytes(bytes, 'utf8');
  if (statements === undefined) throw new Error('could not parse the schema that the donor has sent');
  const parts: string[] = [];
  let isBlocked = true;
  for (const statement of statements) {
    const blocks: boolean = mustBlock(statement) ?? isBlocked;
    if (blocks !== isBlocked) parts.push(blocks ? BLOCK : UNBLOCK);
    isBlocked = blocks;
    parts.push(bytes.toString('utf8', statement.start, statement.end), `${withoutCheck(statement)};`);
  }
  return [...parts, BLOCK].join('\n');
}

/** Returns undefined for a statement that calls no function either way. */
function mustBlock({ name, node }: RawStatement): boolean | undefined {
  if (name === 'CommentStmt' || name === 'VariableSetStmt') return undefined;
  if (name === 'IndexStmt') return false;
  return !(name === 'AlterTableStmt' && text(constraintOf(node), 'contype') === 'CONSTR_EXCLUSION');
}

/** A statement of a dump adds at most one. */
const constraintOf = (node: Node): Node => [...descendants(node, 'Constraint')].at(0) ?? {};

/** Returns what to append to a statement that adds a CHECK constraint, as a dump does for a dependency cycle. */
function withoutCheck({ name, node }: RawStatement): string {
  const constraint = constraintOf(node);
  if (text(constraint, 'contype') !== 'CONSTR_CHECK' || flag(constraint, 'skip_validation')) return '';
  const markValid = `UPDATE pg_catalog.pg_constraint SET convalidated = true
    WHERE conname = ${literal(text(constraint, 'conname'))}`;
  if (name === 'AlterDomainStmt') {
    const domain = list(node, 'typeName').map((part) => quote(text(child(part, 'String'), 'sval')));
    return `NOT VALID; ${markValid} AND contypid = ${literal(domain.join('.'))}::pg_catalog.regtype`;
  }
  const table = ['schemaname', 'relname'].map((part) => quote(text(child(node, 'relation'), part))).join('.');
  return `NOT VALID; WITH RECURSIVE tree (id) AS (
      SELECT ${literal(table)}::pg_catalog.regclass::pg_catalog.oid
      UNION SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN tree ON i.inhparent = tree.id)
    ${markValid} AND conrelid IN (SELECT id FROM tree)`;
}
