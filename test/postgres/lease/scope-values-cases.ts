const many = (one: (at: number) => string): string => Array.from({ length: 150 }, (_none, at) => one(at)).join();

const NUMBERS = [
  '1',
  '01.00',
  '+1e0',
  ' 100e-2 ',
  '1.004',
  '.995',
  '1.005',
  '1.01',
  '-1.005',
  '-1.01',
  '0',
  '-0.001',
  '95',
  '1e2',
  '20000',
  'NaN',
];
const STRINGS = [
  'i',
  'I',
  'ı',
  'İ',
  'i ',
  'k',
  'K',
  '\u212a',
  'ß',
  'ss',
  'SS',
  '',
  ' ',
  'x'.repeat(70),
  'X'.repeat(70),
];
const TIMES = [
  ...['', ' +01', ' -05', 'T00:00Z', ' 01:00:00+01', ' 05:30:00 +0530', ' 00:00:00.4Z', ' 00:00:00.0000004Z'].map(
    (time) => `2020-01-02${time}`,
  ),
  ...['24:00Z', '23:59:60Z', '23:59:59.5Z', '20:30-03:30'].map((time) => `2020-01-01 ${time}`),
  ...['00', '00.5', '01'].map((seconds) => `1960-01-01 00:00:${seconds}+00`),
  ...['02/01/2020', '2020-02-01', '0020-01-02 00:00Z', '2020-01-02 BC', 'infinity'],
];

/** Column types with their send function, inputs of which many are equal, and the key if it is not the column. */
export const KEYS: readonly (readonly [type: string, send: string, inputs: readonly string[], key?: string])[] = [
  ...['numeric', 'numeric(9,2)', 'numeric(9,-1)', 'price'].map((type) => [type, 'numeric_send', NUMBERS] as const),
  ['date', 'date_send', TIMES],
  ...['timestamp', 'timestamptz'].flatMap((type) =>
    [type, `${type}(0)`].map((one) => [one, `${type}_send`, TIMES] as const),
  ),
  ['bytea', 'byteasend', ['j', 'J', '\\x6a', '\\x6A', '\\x 6a', '\\152', '', '\\x', 'é', '\\xc3a9', 'j'.repeat(40)]],
  [
    'inet',
    'inet_send',
    ['1.2.3.4', '1.2.3.4/32', '1.2.3.4/24', '01.2.3.4', '::A', '0:0::000a/128', '::ffff:1.2.3.4', '::ffff:102:304'],
  ],
  ['char(80)', 'textsend', STRINGS],
  ['citext', 'textsend', STRINGS],
  ...['varchar(80)', 'text COLLATE turkish'].flatMap((type) =>
    ['lower(k)', 'upper(k)'].map((key) => [type, 'textsend', STRINGS, key] as const),
  ),
];

const touch = (id: string): string => `UPDATE counts SET n = n + 1 WHERE id = ${id}`;
const plpgsql = (head: string, body: string): string =>
  `CREATE FUNCTION ${head} LANGUAGE plpgsql AS $$ ${body}; END $$;`;
const sql = (head: string, body: string, options = ''): string =>
  `CREATE FUNCTION ${head} RETURNS void LANGUAGE sql ${options} AS $$ ${body} $$;`;
const trigger = (name: string, table: string, when: string, body: string): string => `
  ${plpgsql(`${name}() RETURNS trigger`, `BEGIN ${body}`)}
  CREATE TRIGGER ${name} ${when} ON ${table} FOR EACH ROW EXECUTE FUNCTION ${name}();`;
const COUNT = `${touch('coalesce(NEW.of, OLD.of)')}; RETURN NULL`;
const counted = (table: string): string => `
  CREATE TABLE ${table} (id int, of int); INSERT INTO ${table} VALUES (1, 1), (2, 2);
  ${trigger(`count_${table}`, table, 'AFTER INSERT OR UPDATE OR DELETE', COUNT)}`;

const KEY_TABLES = KEYS.map(
  ([type, , , key = 'k'], at) => `CREATE TABLE k${at} (k ${type}); CREATE UNIQUE INDEX ON k${at} (${key});`,
);
const GROWING = `BEGIN ${touch('a')}; IF false THEN PERFORM growing(coalesce(a, b), a); END IF`;
const TENANTS = ['ann', 'bob', '"Shop"'].map(
  (name) => `CREATE SCHEMA ${name} CREATE TABLE bill (id int UNIQUE) GRANT ALL ON bill TO PUBLIC;`,
);
const BILL = 'INSERT INTO bill VALUES (1)';

export const SCHEMA = `
  SET check_function_bodies = off; CREATE EXTENSION citext; CREATE COLLATION turkish (provider = icu, locale = 'tr');
  CREATE DOMAIN cents AS numeric(9,2); CREATE DOMAIN price AS cents;
  ${KEY_TABLES.join('')}
  CREATE TABLE mails (mail text UNIQUE, n int); CREATE UNIQUE INDEX ON mails (lower(mail));
  CREATE TABLE amounts (k numeric(9,1) UNIQUE, at timestamp UNIQUE, day date);
  CREATE TABLE counts (id int PRIMARY KEY, n int); INSERT INTO counts VALUES (1, 0), (2, 0), (3, 0);
  ${['notes', 'moved', 'undone'].map(counted).join('')}
  CREATE SEQUENCE numbers START 1000; CREATE TABLE numbered (id int DEFAULT nextval('numbers'));
  ${trigger('register', 'numbered', 'AFTER INSERT', 'INSERT INTO counts VALUES (NEW.id); RETURN NULL')}
  ${trigger('move', 'moved', 'BEFORE INSERT', 'NEW.of := 3; RETURN NEW')}
  ${trigger('undo', 'undone', 'BEFORE UPDATE', 'RETURN OLD')}
  ${sql('plain(a int, k bigint = 3)', touch('k'))} ${sql('hidden(id int)', touch('id'))}
  ${sql('qualified(id int)', touch('qualified.id'))} ${sql('several(ks int[])', touch('ANY (ks)'))}
  ${sql('derived(k int)', 'UPDATE counts SET n = 0 FROM (SELECT 3 AS k) x WHERE id = k')}
  ${sql('added(id int)', 'INSERT INTO counts VALUES (id)')} ${sql('nested(int)', 'SELECT plain(0, $1)')}
  ${plpgsql('output(OUT o int, a int, b int)', `BEGIN ${touch('$2')}`)}
  CREATE PROCEDURE called(OUT o int, a int, b int) LANGUAGE sql AS '${touch('$2')} RETURNING n';
  ${[
    'BEGIN k := 3',
    'BEGIN $1 := 3',
    'BEGIN SELECT 3 INTO k',
    'DECLARE k int := 3; BEGIN NULL',
    'DECLARE j ALIAS FOR k; BEGIN j := 3',
    'BEGIN FOREACH k IN ARRAY ARRAY[3] LOOP END LOOP',
  ]
    .map((start, at) => plpgsql(`changed${at}(k int) RETURNS void`, `${start}; ${touch('k')}`))
    .join('')}
  ${plpgsql('growing(a int, b int) RETURNS void', GROWING)}
  CREATE ROLE staff; CREATE ROLE ann IN ROLE staff; CREATE ROLE bob NOINHERIT IN ROLE staff;
  ${TENANTS.join('')}
  GRANT USAGE ON SCHEMA ann, bob TO PUBLIC; GRANT USAGE ON SCHEMA "Shop" TO staff;
  ${sql('invoker()', BILL)} ${sql('pinned()', BILL, 'SET search_path = bob')}
  ${sql('definer()', BILL, 'SECURITY DEFINER')} ALTER FUNCTION definer OWNER TO bob;
  ${plpgsql('switching() RETURNS void', `BEGIN PERFORM set_config('search_path', 'bob', true); ${BILL}`)}`;

export interface Example {
  readonly sql: string;
  readonly scopes: string;
  readonly setting?: string;
  readonly role?: string;
}

const counting = (ids: string, ...statements: string[]): Example[] =>
  statements.map((one) => ({ sql: one, scopes: `~counts no key update ${ids}`.trim() }));
const billing = (role: string, setting: string, statement: string, schema: string): Example => ({
  role,
  setting,
  sql: statement,
  scopes: `${statement === BILL && schema !== '' ? '' : '~'}bill key(id)${schema && ` =${schema}`} id=1`,
});

/** For each table, statements with their expected scopes on that table. */
export const EXAMPLES: Readonly<Record<string, readonly Example[]>> = {
  counts: [
    ...counting(
      'id=1',
      'INSERT INTO notes VALUES (5, 1)',
      'SELECT plain(2, 1)',
      'SELECT output(1, 2)',
      'SELECT qualified(1)',
    ),
    ...counting('id=2', 'DELETE FROM notes WHERE of = 2', 'SELECT plain(k => 2, a => 1)', 'CALL called(NULL, 1, 2)'),
    ...counting('id=3', 'SELECT nested(3)'),
    ...counting('id=2,1', 'UPDATE undone SET of = 2 WHERE of = 1', `SELECT several('{2,1}')`),
    ...counting('id=1,2', `INSERT INTO notes VALUES ${many((at) => `(${at}, ${1 + (at % 2)})`)}`),
    ...counting('', 'DELETE FROM notes WHERE id = 1', 'INSERT INTO moved VALUES (5, 1)', 'SELECT growing(1, 2)'),
    ...counting(
      '',
      ...['plain', 'hidden', 'derived', ...[0, 1, 2, 3, 4, 5].map((at) => `changed${at}`)].map(
        (name) => `SELECT ${name}(1)`,
      ),
    ),
    { sql: 'SELECT added(99)', scopes: '~counts key(id) id=99' },
    { sql: `SELECT added(nextval('numbers')::int)`, scopes: '~counts key(id)' },
    { sql: 'INSERT INTO numbered DEFAULT VALUES', scopes: '~counts key(id)' },
    ...[3, 152, 302].map((first) => ({
      sql: `INSERT INTO counts VALUES ${many((at) => `(${first + at})`)} ON CONFLICT (id) DO UPDATE SET n = 0`,
      scopes: ['key(id)', 'no key update']
        .map((mode) => `counts ${mode} id=${many((at) => String(first + at))}`)
        .join('; '),
    })),
  ],
  mails: [
    {
      sql: `INSERT INTO mails VALUES ('A'), ('b')`,
      scopes: 'mails key(mail) mail=A,b lower(mail)=a,b; mails key(mail) lower(mail)=a,b',
    },
    {
      sql: `INSERT INTO mails VALUES (lower('A'))`,
      scopes: 'mails key(mail) mail=a lower(mail)=a; mails key(mail) lower(mail)=a',
    },
    {
      sql: `INSERT INTO mails VALUES (lower('I'))`,
      scopes: '~mails key(mail) lower(mail)=i; mails key(mail) lower(mail)=i',
    },
    { sql: `UPDATE mails SET n = 1 WHERE upper(mail) = upper('i')`, scopes: 'mails no key update lower(mail)=i' },
  ],
  amounts: [
    ...['1.95', '2', '2::int'].map((k) => ({ sql: `INSERT INTO amounts VALUES (${k})`, scopes: 'amounts key(k) k=2' })),
    ...['1.5::int', '1.5::numeric(9)', '20e-1', '.2e1', '2::real'].map((k) => ({
      sql: `INSERT INTO amounts VALUES (${k})`,
      scopes: '~amounts key(k)',
    })),
    { sql: 'INSERT INTO amounts VALUES (-1.95)', scopes: 'amounts key(k) k=-2' },
    { sql: 'DELETE FROM amounts WHERE k = 1.950', scopes: 'amounts update k=1.95' },
  ],
  bill: [
    billing('ann', '"$user", bob', BILL, 'ann'),
    billing('ann', 'missing, Shop, BOB', BILL, 'bob'),
    billing('ann', '"Shop", ann', BILL, 'Shop'),
    billing('bob', '"Shop", ann', BILL, ''),
    billing('ann', '"$user"', 'SELECT public.invoker()', 'ann'),
    billing('ann', '"$user"', 'SELECT public.definer()', 'bob'),
    billing('ann', 'ann', 'SELECT public.pinned()', 'bob'),
    billing('ann', 'ann', 'SELECT public.switching()', ''),
    billing('ann', 'ann', `SET search_path = bob; ${BILL}`, ''),
    billing('ann', '"$user"', `SET ROLE bob; ${BILL}`, ''),
  ],
};
