import type { CatalogModule } from '../module.ts';
import { renameBuiltIn, restoreBuiltIn } from './built-ins.ts';

/** The parameter that lists the OIDs of the sequences that the transaction has set, each between spaces. */
const PARAMETER = 'multimaster.set_sequences';
const LIST = `pg_catalog.current_setting('${PARAMETER}', true)`;

/** True if the transaction has called setval(). */
export const HAS_SET_SEQUENCES = `${LIST} OPERATOR(pg_catalog.<>) ''`;

/** True if the transaction has called setval() for the sequence. */
export const wasSet = (sequence: string): string =>
  `pg_catalog.strpos(coalesce(${LIST}, ''), ${entry(sequence)}) OPERATOR(pg_catalog.>) 0`;

const entry = (sequence: string): string => `pg_catalog.concat(' ', ${sequence}::pg_catalog.oid, ' ')`;

const SIGNATURES = [
  ['regclass, bigint', '$1, $2'],
  ['regclass, bigint, boolean', '$1, $2, $3'],
] as const;

const wrapper = ([parameters, values]: (typeof SIGNATURES)[number]): string => `${renameBuiltIn('setval', parameters)}
CREATE OR REPLACE FUNCTION pg_catalog.setval(${parameters}) RETURNS bigint
LANGUAGE plpgsql STRICT AS $function$
BEGIN
  IF NOT ${wasSet('$1')} THEN
    PERFORM pg_catalog.set_config('${PARAMETER}', pg_catalog.concat(${LIST}, ${entry('$1')}), true);
  END IF;
  RETURN pg_catalog.setval_here(${values});
END
$function$;
`;

/**
 * The position of a sequence does not show whether setval() or nextval() has moved it. A wrapper therefore records each
 * call of setval() for the check at COMMIT (sequence-blocks.ts). It runs with the caller's privileges.
 */
export const SETVAL: CatalogModule = {
  install: `${SIGNATURES.map(wrapper).join('')}
-- setval() for the proxy's own purposes, which is not recorded. A client keeps its currval() and lastval().
CREATE OR REPLACE FUNCTION multimaster.set_position(relation regclass, value bigint, is_called boolean) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  latest bigint;
BEGIN
  IF current_setting('multimaster.proxy', true) = 'on' THEN
    BEGIN
      latest := currval(relation);
    EXCEPTION WHEN object_not_in_prerequisite_state THEN latest := NULL;
    END;
  END IF;
  PERFORM setval_here(relation, value, is_called);
  IF latest IS NULL THEN RETURN value; END IF;
  -- Only setval() can restore currval(). It writes to a new file of the sequence, which the rollback discards.
  BEGIN
    PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s AS bigint MINVALUE %s MAXVALUE %s RESTART',
      relation, least(s.seqmin, latest), greatest(s.seqmax, latest)))
    FROM pg_sequence s WHERE s.seqrelid = relation;
    PERFORM setval_here(relation, latest);
    RAISE SQLSTATE 'MM000';
  EXCEPTION WHEN SQLSTATE 'MM000' THEN
    RETURN value;
  END;
END
$function$;
`,
  uninstall: SIGNATURES.map(([parameters]) => restoreBuiltIn('setval', parameters)).join(''),
};
