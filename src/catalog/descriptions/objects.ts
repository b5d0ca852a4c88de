// The catalogs of a database's objects other than relations.
import {
  added,
  addedFlag,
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
  ordinaryRole,
  optional,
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

export const encoding = form((value) => `pg_encoding_to_char(${value})`);

const OBJECT_NAME = `i.type || ' ' || i.identity`;
const about = (kind: string, column = 'x.objsubid'): Rows => ({
  owner: ['x.classoid', 'x.objoid', column],
  name: `'${kind} on ' || ${OBJECT_NAME}`,
});

/** The publication through which the proxy reads the WAL can list different tables on each server. */
const isUsersPublication = (oid: string): string =>
  `${oid} NOT IN (SELECT p.oid FROM pg_publication p WHERE p.pubname = 'pgmm')`;

export const OBJECT_CATALOGS: Readonly<Record<string, Catalog>> = {
  pg_namespace: compared(ITSELF, included('oid nspname'), role('nspowner'), privileges('nspacl', `'n'`, 'x.nspowner')),
  pg_proc: compared(
    ITSELF,
    included('oid proname pronamespace pronargs proargtypes'),
    role('proowner'),
    privileges('proacl', `'f'`, 'x.proowner'),
    object('pg_language', 'prolang'),
    type('prorettype provariadic'),
    objects('pg_type', 'proallargtypes protrftypes'),
    routine('prosupport'),
    plain('prokind provolatile proparallel procost prorows pronargdefaults proargmodes proargnames prosrc probin'),
    flag('prosecdef proleakproof proisstrict proretset'),
    sorted('proconfig'),
    expression('0', 'proargdefaults'),
    // This function has no form without needless parentheses.
    deparsed(() => `translate(pg_get_function_sqlbody(x.oid), '()', '')`)('prosqlbody'),
  ),
  pg_aggregate: compared(
    partOf('pg_proc', 'aggfnoid'),
    included('aggfnoid'),
    plain('aggkind aggnumdirectargs aggfinalmodify aggmfinalmodify aggtransspace aggmtransspace'),
    form((value) => `quote_literal(${value})`)('agginitval aggminitval'),
    flag('aggfinalextra aggmfinalextra'),
    routine('aggtransfn aggfinalfn aggcombinefn aggserialfn aggdeserialfn aggmtransfn aggminvtransfn aggmfinalfn'),
    object('pg_operator', 'aggsortop'),
    type('aggtranstype aggmtranstype'),
  ),
  pg_type: compared(
    {
      ...ITSELF,
      // An array type follows from its element type, and the row type of a table has no properties but privileges.
      where: `NOT EXISTS (SELECT FROM pg_type e WHERE e.oid = x.typelem AND e.typarray = x.oid OFFSET 0)
        AND (x.typrelid = 0 OR x.typacl IS NOT NULL)`,
    },
    included('oid typname typnamespace typtypmod'),
    role('typowner'),
    privileges('typacl', `'T'`, 'x.typowner'),
    plain('typtype typcategory typlen typalign typstorage typdelim'),
    flag('typbyval typispreferred typisdefined typnotnull'),
    routine('typsubscript typinput typoutput typreceive typsend typmodin typmodout typanalyze'),
    type('typelem'),
    computed('typbasetype', 'format_type(nullif(x.typbasetype, 0), x.typtypmod)'),
    object('pg_collation', 'typcollation'),
    expression('0', 'typdefaultbin'),
    // The text of a domain's default depends on the search_path with which it was created.
    computed('typdefault', 'CASE WHEN x.typdefaultbin IS NULL THEN x.typdefault END'),
    local('it is the OID of a row that each server creates', 'typrelid typarray'),
    local('PostgreSQL does not enforce it, and a dump loses it', 'typndims'),
  ),
  pg_enum: compared(
    partOf('pg_type', 'enumtypid'),
    included('enumtypid'),
    plain('enumlabel'),
    computed(
      'enumsortorder',
      '(SELECT count(*) FROM pg_enum e WHERE e.enumtypid = x.enumtypid AND e.enumsortorder <= x.enumsortorder)',
    ),
    local('clients see only the label', 'oid'),
  ),
  pg_range: compared(
    partOf('pg_type', 'rngtypid'),
    included('rngtypid'),
    type('rngsubtype rngmultitypid'),
    object('pg_collation', 'rngcollation'),
    object('pg_opclass', 'rngsubopc'),
    routine('rngcanonical rngsubdiff'),
    local('the constructors are compared as functions', 'rngconstruct2 rngconstruct3'),
    local('the constructors are compared as functions', 'rngmltconstruct0 rngmltconstruct1 rngmltconstruct2'),
  ),
  // Versions differ in how pg_identify_object() names casts and transforms.
  pg_cast: compared(
    { ...ITSELF, name: `format('cast (%s AS %s)', x.castsource::regtype, x.casttarget::regtype)` },
    included('oid castsource casttarget'),
    routine('castfunc'),
    plain('castcontext castmethod'),
  ),
  pg_transform: compared(
    {
      ...ITSELF,
      name: `format('transform for %s language %s', x.trftype::regtype, ${identityOf('pg_language', 'x.trflang')})`,
    },
    included('oid trftype trflang'),
    routine('trffromsql trftosql'),
  ),
  pg_language: compared(
    ITSELF,
    included('oid lanname'),
    role('lanowner'),
    privileges('lanacl', `'l'`, 'x.lanowner'),
    flag('lanispl lanpltrusted'),
    routine('lanplcallfoid laninline lanvalidator'),
  ),
  pg_operator: compared(
    ITSELF,
    included('oid oprname oprnamespace oprkind oprleft oprright'),
    role('oprowner'),
    flag('oprcanmerge oprcanhash'),
    type('oprresult'),
    object('pg_operator', 'oprcom oprnegate'),
    routine('oprcode oprrest oprjoin'),
  ),
  pg_am: compared(ITSELF, included('oid amname'), routine('amhandler'), plain('amtype')),
  pg_opfamily: compared(ITSELF, included('oid opfmethod opfname opfnamespace'), role('opfowner')),
  pg_opclass: compared(
    ITSELF,
    included('oid opcmethod opcname opcnamespace'),
    role('opcowner'),
    object('pg_opfamily', 'opcfamily'),
    type('opcintype opckeytype'),
    flag('opcdefault'),
  ),
  pg_amop: compared(
    partOf('pg_opfamily', 'amopfamily'),
    included('oid amopfamily amopmethod'),
    type('amoplefttype amoprighttype'),
    plain('amopstrategy amoppurpose'),
    object('pg_operator', 'amopopr'),
    object('pg_opfamily', 'amopsortfamily'),
  ),
  pg_amproc: compared(
    partOf('pg_opfamily', 'amprocfamily'),
    included('oid amprocfamily'),
    type('amproclefttype amprocrighttype'),
    plain('amprocnum'),
    routine('amproc'),
  ),
  pg_collation: compared(
    ITSELF,
    included('oid collname collnamespace colliculocale'),
    role('collowner'),
    plain('collprovider collisdeterministic collcollate collctype'),
    local('a dump changes "any encoding" to that of the database', 'collencoding'),
    // From PostgreSQL 16 on, the name of an ICU locale is stored in its canonical form.
    sameMajor(added('colllocale', optional('colliculocale'))),
    added('collicurules'),
    local("it is the version of the server's library", 'collversion'),
  ),
  pg_conversion: compared(
    ITSELF,
    included('oid conname connamespace'),
    role('conowner'),
    encoding('conforencoding contoencoding'),
    routine('conproc'),
    flag('condefault'),
  ),
  pg_ts_config: compared(
    ITSELF,
    included('oid cfgname cfgnamespace'),
    role('cfgowner'),
    object('pg_ts_parser', 'cfgparser'),
  ),
  pg_ts_config_map: compared(
    partOf('pg_ts_config', 'mapcfg'),
    included('mapcfg'),
    plain('maptokentype mapseqno'),
    object('pg_ts_dict', 'mapdict'),
  ),
  pg_ts_dict: compared(
    ITSELF,
    included('oid dictname dictnamespace'),
    role('dictowner'),
    object('pg_ts_template', 'dicttemplate'),
    plain('dictinitoption'),
  ),
  pg_ts_parser: compared(
    ITSELF,
    included('oid prsname prsnamespace'),
    routine('prsstart prstoken prsend prsheadline prslextype'),
  ),
  pg_ts_template: compared(ITSELF, included('oid tmplname tmplnamespace'), routine('tmplinit tmpllexize')),
  pg_foreign_data_wrapper: compared(
    ITSELF,
    included('oid fdwname'),
    role('fdwowner'),
    privileges('fdwacl', `'F'`, 'x.fdwowner'),
    routine('fdwhandler fdwvalidator'),
    options('fdwoptions'),
    computed('fdwconnection', identityOf('pg_proc', `${optional('fdwconnection')}::oid`)),
  ),
  pg_foreign_server: compared(
    ITSELF,
    included('oid srvname'),
    role('srvowner'),
    privileges('srvacl', `'S'`, 'x.srvowner'),
    object('pg_foreign_data_wrapper', 'srvfdw'),
    plain('srvtype srvversion'),
    options('srvoptions'),
  ),
  pg_user_mapping: compared(
    ITSELF,
    included('oid umuser umserver'),
    // Any option of a mapping can be a credential, so only the names of the options are compared.
    computed('umoptions', list('x.umoptions', `split_part(e, '=', 1)`, true)),
  ),
  pg_event_trigger: compared(
    { ...ITSELF, where: `x.evtname !~ '^~?multimaster_'` },
    included('oid evtname'),
    plain('evtevent evtenabled'),
    role('evtowner'),
    routine('evtfoid'),
    sorted('evttags'),
  ),
  pg_extension: compared(
    ITSELF,
    included('oid extname'),
    object('pg_namespace', 'extnamespace'),
    sameMajor([...plain('extversion extcondition'), ...flag('extrelocatable'), ...objects('pg_class', 'extconfig')]),
    computed('extowner', `coalesce(${ordinaryRole('x.extowner')}, 'a superuser')`),
  ),
  pg_default_acl: compared(
    ITSELF,
    included('oid defaclnamespace defaclobjtype'),
    computed('defaclrole', roleName('x.defaclrole')),
    privileges('defaclacl'),
  ),
  pg_publication: compared(
    { ...ITSELF, where: isUsersPublication('x.oid') },
    included('oid pubname'),
    role('pubowner'),
    flag('puballtables pubinsert pubupdate pubdelete pubtruncate pubviaroot'),
    added('pubgencols', `'n'`),
    addedFlag('puballsequences'),
  ),
  pg_publication_namespace: compared(
    { ...partOf('pg_publication', 'pnpubid'), where: isUsersPublication('x.pnpubid') },
    included('oid pnpubid'),
    object('pg_namespace', 'pnnspid'),
  ),
  pg_publication_rel: compared(
    { ...partOf('pg_publication', 'prpubid'), where: isUsersPublication('x.prpubid') },
    included('oid prpubid'),
    object('pg_class', 'prrelid'),
    columnsOf('x.prrelid', 'prattrs'),
    expression('x.prrelid', 'prqual'),
    addedFlag('prexcept'),
  ),
  pg_description: compared(about('comment'), included('objoid classoid objsubid'), plain('description')),
  pg_seclabel: compared(about('security label'), included('objoid classoid objsubid'), plain('provider label')),
  // Only three kinds of dependencies are declared: OWNED BY, DEPENDS ON EXTENSION and membership of an extension. All
  // others follow from definitions that are compared.
  pg_depend: compared(
    {
      owner: ['x.classid', 'x.objid'],
      where: `(x.deptype IN ('e', 'x') AND x.classid <> 'pg_type'::regclass
        OR x.deptype IN ('a', 'i') AND x.classid = 'pg_class'::regclass AND x.refclassid = x.classid
          AND EXISTS (SELECT FROM pg_sequence s WHERE s.seqrelid = x.objid OFFSET 0))`,
    },
    included('classid objid objsubid refclassid refobjsubid'),
    plain('deptype'),
    computed('refobjid', '(pg_identify_object(x.refclassid, x.refobjid, x.refobjsubid)).identity'),
  ),
};
