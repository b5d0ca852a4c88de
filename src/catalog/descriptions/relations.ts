// The catalogs that describe relations and their parts.
import {
  added,
  columnsOf,
  compared,
  computed,
  deparsed,
  expression,
  flag,
  form,
  identityOf,
  included,
  ITSELF,
  list,
  local,
  object,
  objects,
  onlyByVerify,
  options,
  partOf,
  plain,
  privileges,
  role,
  roleName,
  routine,
  sameMajor,
  sorted,
  type,
  type Catalog,
  type Rows,
} from './forms.ts';

const namedPart = (kind: string, name: string, owner: string, catalog = 'pg_class'): Rows => ({
  ...partOf(catalog, owner),
  name: `'${kind} ' || quote_ident(x.${name}) || ' on ' || i.identity`,
});

const columnName = (name: string): string => `'column ' || i.identity || '.' || quote_ident(${name})`;

/** pg_constraint has NOT NULL only in newer versions, and versions name the children of a foreign key differently. */
const IS_DECLARED = `x.contype <> 'n'
  AND NOT EXISTS (SELECT FROM pg_constraint p WHERE p.oid = x.conparentid AND p.conrelid = x.conrelid OFFSET 0)`;

const IS_INTERLEAVED = 'EXISTS (SELECT FROM interleaved k WHERE k.oid = x.seqrelid OFFSET 0)';

/** Older releases gave each node its own increment, start and, with CYCLE, bounds. They list such sequences. */
const unlessInterleaved = (condition: string) =>
  form((value) => `CASE WHEN NOT (${condition} AND ${IS_INTERLEAVED}) THEN ${value} END`);

export const RELATION_CATALOGS: Readonly<Record<string, Catalog>> = {
  pg_class: compared(
    ITSELF,
    included('oid relname relnamespace'),
    plain('relkind relpersistence relreplident'),
    flag('relrowsecurity relforcerowsecurity relispopulated relispartition'),
    role('relowner'),
    privileges('relacl', `CASE x.relkind WHEN 'S' THEN 's' ELSE 'r' END`, 'x.relowner'),
    type('reloftype'),
    object('pg_am', 'relam'),
    onlyByVerify(object('pg_tablespace', 'reltablespace')),
    sorted('reloptions'),
    computed('reltoastrelid', list('(SELECT t.reloptions FROM pg_class t WHERE t.oid = x.reltoastrelid)', 'e', true)),
    expression('x.oid', 'relpartbound'),
    local('it is the OID of a row or file that each server creates', 'reltype relfilenode relrewrite'),
    local('VACUUM and ANALYZE set it', 'relpages reltuples relallvisible relallfrozen relfrozenxid relminmxid'),
    local('it is a hint that VACUUM or ANALYZE clears later', 'relhasindex relhasrules relhastriggers relhassubclass'),
    local('it counts rows that are compared, or dropped columns', 'relnatts relchecks'),
    local('it is false for all relations of users', 'relisshared'),
  ),
  pg_attribute: compared(
    {
      ...partOf('pg_class', 'attrelid'),
      // The column of an index keeps its name when the table's column is renamed, but not through a dump.
      name: columnName(`CASE i.type WHEN 'index' THEN x.attnum::text ELSE x.attname::text END`),
      where: `x.attnum > 0 AND NOT x.attisdropped AND i.type <> 'sequence'`,
    },
    included('attrelid attname attisdropped atttypmod'),
    computed(
      'attnum',
      `(SELECT count(DISTINCT a.attnum) FROM pg_attribute a
        WHERE a.attrelid = x.attrelid AND a.attnum BETWEEN 1 AND x.attnum AND NOT a.attisdropped)`,
    ),
    computed('atttypid', 'format_type(x.atttypid, x.atttypmod)'),
    flag('attnotnull atthasdef attislocal'),
    plain('attidentity attgenerated attstorage attcompression'),
    computed('attinhcount', 'nullif(x.attinhcount, 0)'),
    computed('attcollation', identityOf('pg_collation', 'nullif(x.attcollation, 100)')),
    computed('attstattarget', 'nullif(x.attstattarget, -1)'),
    privileges('attacl'),
    // Recent minor releases store a number of their own in this column.
    computed('attoptions', list('x.attoptions', `CASE WHEN e !~ '^pg_attver=' THEN e END`, true)),
    options('attfdwoptions'),
    local('it follows from the type', 'attlen attbyval attalign'),
    local('PostgreSQL does not enforce it, and a dump loses it', 'attndims'),
    local('it is only used in memory', 'attcacheoff'),
    local('a rewrite moves the value into the rows, which are compared', 'atthasmissing attmissingval'),
  ),
  pg_attrdef: compared(
    {
      ...partOf('pg_class', 'adrelid'),
      name: columnName('(SELECT a.attname FROM pg_attribute a WHERE a.attrelid = x.adrelid AND a.attnum = x.adnum)'),
    },
    included('oid adrelid adnum'),
    expression('x.adrelid', 'adbin'),
  ),
  pg_constraint: compared(
    [
      { ...namedPart('constraint', 'conname', 'conrelid'), where: IS_DECLARED },
      { ...namedPart('constraint', 'conname', 'contypid', 'pg_type'), where: IS_DECLARED },
    ],
    included('oid conname connamespace conrelid contypid'),
    plain('contype confupdtype confdeltype confmatchtype'),
    flag('condeferrable condeferred convalidated'),
    added('conenforced', 'true'),
    added('conperiod', 'false'),
    plain('coninhcount'),
    sameMajor(flag('conislocal')),
    computed('connoinherit', `CASE x.contype WHEN 'c' THEN nullif(x.connoinherit, false) END`),
    // If several unique indexes fit a foreign key, PostgreSQL takes the one with the lowest OID.
    computed('conindid', `CASE WHEN x.contype <> 'f' THEN ${identityOf('pg_class', 'x.conindid')} END`),
    object('pg_constraint', 'conparentid'),
    object('pg_class', 'confrelid'),
    // The order in which a CHECK constraint lists its columns has no meaning, and conbin names them.
    columnsOf('x.conrelid', 'conkey').map((one) =>
      one.use === 'compared' ? { ...one, sql: `CASE WHEN x.contype <> 'c' THEN ${one.sql} END` } : one,
    ),
    columnsOf('x.conrelid', 'confdelsetcols'),
    columnsOf('x.confrelid', 'confkey'),
    objects('pg_operator', 'conpfeqop conppeqop conffeqop conexclop'),
    expression('x.conrelid', 'conbin'),
  ),
  pg_index: compared(
    partOf('pg_class', 'indexrelid'),
    included('indexrelid indnatts'),
    object('pg_class', 'indrelid'),
    columnsOf('x.indrelid', 'indkey'),
    plain('indnkeyatts indoption'),
    flag('indisunique indnullsnotdistinct indisprimary indisexclusion indimmediate indisclustered indisreplident'),
    onlyByVerify(flag('indisvalid indisready indislive')),
    objects('pg_collation', 'indcollation'),
    objects('pg_opclass', 'indclass'),
    expression('x.indrelid', 'indexprs indpred'),
    local("it depends on the row versions in the server's table", 'indcheckxmin'),
  ),
  pg_inherits: compared(
    partOf('pg_class', 'inhrelid'),
    included('inhrelid'),
    object('pg_class', 'inhparent'),
    computed(
      'inhseqno',
      '(SELECT count(*) FROM pg_inherits h WHERE h.inhrelid = x.inhrelid AND h.inhseqno <= x.inhseqno)',
    ),
    onlyByVerify(flag('inhdetachpending')),
  ),
  pg_partitioned_table: compared(
    partOf('pg_class', 'partrelid'),
    included('partrelid partnatts'),
    plain('partstrat'),
    columnsOf('x.partrelid', 'partattrs'),
    objects('pg_opclass', 'partclass'),
    objects('pg_collation', 'partcollation'),
    expression('x.partrelid', 'partexprs'),
    object('pg_class', 'partdefid'),
  ),
  pg_foreign_table: compared(
    partOf('pg_class', 'ftrelid'),
    included('ftrelid'),
    object('pg_foreign_server', 'ftserver'),
    options('ftoptions'),
  ),
  pg_sequence: compared(
    { ...partOf('pg_class', 'seqrelid'), name: `'sequence definition ' || i.identity` },
    included('seqrelid'),
    type('seqtypid'),
    unlessInterleaved('true')('seqstart seqincrement'),
    computed('seqincrement', 'sign(x.seqincrement)'),
    unlessInterleaved('x.seqcycle')('seqmin seqmax'),
    plain('seqcache'),
    flag('seqcycle'),
  ),
  pg_policy: compared(
    namedPart('policy', 'polname', 'polrelid'),
    included('oid polname polrelid'),
    plain('polcmd polpermissive'),
    computed('polroles', list('x.polroles', roleName('e'), true)),
    expression('x.polrelid', 'polqual polwithcheck'),
  ),
  pg_rewrite: compared(
    [
      { ...partOf('pg_class', 'ev_class'), where: `x.rulename = '_RETURN'` },
      { ...namedPart('rule', 'rulename', 'ev_class'), where: `x.rulename <> '_RETURN'` },
    ],
    included('oid rulename ev_class ev_qual'),
    plain('ev_type ev_enabled'),
    flag('is_instead'),
    deparsed(() => 'pg_get_ruledef(x.oid, true)')('ev_action'),
  ),
  pg_trigger: compared(
    // The names of the triggers of a constraint contain OIDs.
    { ...namedPart('trigger', 'tgname', 'tgrelid'), where: 'NOT x.tgisinternal' },
    included('oid tgrelid tgname tgisinternal tgnargs tgconstraint'),
    routine('tgfoid'),
    plain('tgtype tgenabled tgoldtable tgnewtable'),
    flag('tgdeferrable tginitdeferred'),
    object('pg_trigger', 'tgparentid'),
    object('pg_class', 'tgconstrrelid tgconstrindid'),
    columnsOf('x.tgrelid', 'tgattr'),
    computed('tgargs', `encode(x.tgargs, 'escape')`),
    deparsed((value) => `CASE WHEN ${value} IS NOT NULL THEN pg_get_triggerdef(x.oid, true) END`)('tgqual'),
  ),
  pg_statistic_ext: compared(
    { ...partOf('pg_class', 'stxrelid'), name: `'statistics object ' || ${identityOf('pg_statistic_ext', 'x.oid')}` },
    included('oid stxname stxnamespace'),
    object('pg_class', 'stxrelid'),
    role('stxowner'),
    computed('stxstattarget', `nullif(x.stxstattarget, -1)`),
    sorted('stxkind'),
    columnsOf('x.stxrelid', 'stxkeys'),
    expression('x.stxrelid', 'stxexprs'),
  ),
};
