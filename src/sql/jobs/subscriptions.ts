import type {
  AlterSubscriptionStmt,
  AlterSubscriptionType,
  CreateSubscriptionStmt,
  DropSubscriptionStmt,
  Node,
} from '@pgsql/types';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import type { SubscriptionStatement } from './jobs.ts';
import { asJob, DDL, unsupported, type StatementKind } from '../kinds.ts';
import { stringOf, stringsOf, tagged, unwrapAll } from '../text/tree.ts';

type Option = readonly [name: string, value: string];

const BOOLEAN = /^(true|false|on|off|1|0)$/i;
const PUBLICATION_CHANGE: Readonly<Partial<Record<AlterSubscriptionType, string>>> = {
  ALTER_SUBSCRIPTION_SET_PUBLICATION: 'SET',
  ALTER_SUBSCRIPTION_ADD_PUBLICATION: 'ADD',
  ALTER_SUBSCRIPTION_DROP_PUBLICATION: 'DROP',
};

export function createSubscription(node: CreateSubscriptionStmt): StatementKind {
  const options = optionsOf(node);
  if (!isOn(options, 'connect')) return DDL;
  const name = node.subname ?? '';
  const [enables, createsSlot, copiesData] = ['enabled', 'create_slot', 'copy_data'].map((one) => isOn(options, one));
  // PostgreSQL refuses these options with slot_name = NONE, so let it report the error.
  if ((enables || createsSlot) && new Map(options).get('slot_name') === 'none') return DDL;
  const sql = `CREATE SUBSCRIPTION ${quote(name)} CONNECTION ${plainLiteral(node.conninfo ?? '')}
    ${publications(node)} ${switchedOff(options, ['connect', 'enabled', 'create_slot', 'copy_data'])}`;
  const hasFailover = new Map(options).has('failover') && isOn(options, 'failover');
  return job('CREATE', { verb: 'create', name, sql, enables, createsSlot, copiesData, hasFailover });
}

export function alterSubscription(node: AlterSubscriptionStmt): StatementKind {
  const { subname: name = '', kind } = node;
  const options = optionsOf(node);
  const alter = `ALTER SUBSCRIPTION ${quote(name)}`;
  const copiesData = isOn(options, 'copy_data');
  if (kind === 'ALTER_SUBSCRIPTION_ENABLED') {
    const prelude = `SELECT multimaster.take_subscription_everywhere(${plainLiteral(name)})`;
    return isOn(options, 'enabled') ? job('ALTER', { verb: 'enable', name, sql: `${alter} ENABLE` }, prelude) : DDL;
  }
  if (kind === 'ALTER_SUBSCRIPTION_REFRESH') {
    const wrong = options.find(([option, value]) => option !== 'copy_data' || !BOOLEAN.test(value));
    if (wrong === undefined) return job('ALTER', { verb: 'refresh', name, sql: `${alter} ENABLE`, copiesData });
    const hint = 'REFRESH PUBLICATION takes copy_data, with a Boolean value.';
    return { ...unsupported(`unrecognized subscription parameter: "${wrong[0]}"`, hint), sqlstate: '42601' };
  }
  const change = kind && PUBLICATION_CHANGE[kind];
  if (change === undefined || !isOn(options, 'refresh')) return DDL;
  const sql = `${alter} ${change} ${publications(node)} ${switchedOff(options, ['refresh'])}`;
  return job('ALTER', { verb: 'refresh', name, sql, copiesData });
}

export function dropSubscription(node: DropSubscriptionStmt): StatementKind {
  const name = node.subname ?? '';
  const sql = `DROP SUBSCRIPTION ${node.missing_ok ? 'IF EXISTS ' : ''}${quote(name)}`;
  return job('DROP', { verb: 'drop', name, sql });
}

/**
 * Returns the job for a subscription statement. Inside a transaction block, the job is not used and the statement goes
 * to PostgreSQL. There it fails if it needs the publisher, or if it would start a logical replication worker
 * (catalog/sql/streams/subscriptions.sql).
 */
const job = (command: string, subscription: SubscriptionStatement, prelude?: string): StatementKind =>
  asJob({
    action: 'subscription',
    tag: `${command} SUBSCRIPTION`,
    subscription,
    inBlocks: true,
    ...(prelude !== undefined && { prelude }),
  });

const publications = ({ publication }: CreateSubscriptionStmt | AlterSubscriptionStmt): string =>
  `PUBLICATION ${stringsOf(publication).map(quote).join(', ')}`;

function optionsOf({ options }: CreateSubscriptionStmt | AlterSubscriptionStmt): Option[] {
  return unwrapAll(options, 'DefElem').map(({ defname = '', arg }) => [defname, valueOf(arg)]);
}

/** Returns an option's value as text. The grammar parses a bare word, such as `off`, as a type name. */
function valueOf(argument: Node | undefined): string {
  const { name, node } = tagged(argument);
  if (name === undefined) return 'true';
  if (name === 'Boolean') return String(node.boolval ?? false);
  if (name === 'Integer') return String(node.ival ?? 0);
  if (name === 'Float') return node.fval ?? '';
  return name === 'TypeName' ? stringsOf(node.names).join('.') : stringOf(argument);
}

const isOn = (options: readonly Option[], name: string): boolean =>
  !/^(false|off|0)$/i.test(new Map(options).get(name) ?? '');

/** Returns a WITH clause with the named options set to false. Invalid values are kept, for PostgreSQL to refuse. */
function switchedOff(options: readonly Option[], names: readonly string[]): string {
  const kept = options.filter(([name, value]) => !names.includes(name) || !BOOLEAN.test(value));
  const given = kept.map(([name, value]) => `${quote(name)} = ${/^\d+$/.test(value) ? value : plainLiteral(value)}`);
  return `WITH (${[...given, ...names.map((name) => `${name} = false`)].join(', ')})`;
}
