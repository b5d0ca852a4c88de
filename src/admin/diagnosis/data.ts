/** Findings about differences between the nodes, and about transactions in doubt. */
import type { ClusterStatus } from '../status.ts';
import { runHere } from './facts.ts';
import { finding, type Finding } from './finding.ts';
import { capitalized, named, subject } from './text.ts';
import { isUntested, UNTESTED_RISKS, USE_TESTED_MAJOR } from '../../runtime/postgres-versions.ts';

/** A transaction that is in doubt for this many milliseconds is considered stuck. */
const LONG_IN_DOUBT = 30_000;

/** No repair command is suggested, because only the operator can choose which node's rows to keep. */
const REPAIR =
  'Compare the nodes, and decide which has the right rows. Drain a node with wrong rows by "pgmm maintenance on", ' +
  'because its writes spread them. Then "pgmm repair" makes a table equal to that of the node that you name.';

export function diagnoseBypasses(status: ClusterStatus): Finding[] {
  const { node, bypasses } = status;
  if (bypasses.last === null) return [];
  const { tables, database } = bypasses.last;
  return [
    finding(
      'bypassed',
      [node],
      `A write bypassed the proxy of node ${node}, so its data may differ`,
      `The last such write changed ${tables.join(', ')} in database ${database}. ${REPAIR}`,
      [runHere(status, 'verify')],
    ),
  ];
}

export function diagnoseUnscannedWal(status: ClusterStatus): Finding[] {
  const { node, bypasses } = status;
  if (bypasses.unseen.length === 0) return [];
  return [
    finding(
      'possibly-bypassed',
      [node],
      `Node ${node} cannot rule out that writes bypassed its proxy`,
      'It lost WAL or its record of such writes, and takes no part in automatic copies. Compare the nodes. If they ' +
        'are equal, "pgmm repair --all-tables" in each database changes no row and clears this alarm.',
      [runHere(status, 'verify')],
    ),
  ];
}

export function diagnoseStoredXids(status: ClusterStatus): Finding[] {
  const objects = status.observed.storedXids ?? [];
  if (objects.length === 0) return [];
  const more = objects.length > 5 ? ` and ${objects.length - 5} more` : '';
  return [
    finding(
      'stored-transaction-ids',
      [],
      'An application stores snapshots, or compares stored transaction IDs',
      'Each node counts its own transaction IDs, so the application can skip rows without an error. ' +
        `This concerns ${objects.slice(0, 5).join(', ')}${more}. See docs/how-to/outbox.md.`,
      [runHere(status, 'check', 'to list all such objects')],
    ),
  ];
}

/** The reclones that correct other types also correct the row types, so at most one finding is returned. */
export function diagnoseTypeOids(status: ClusterStatus): Finding[] {
  const differences = status.comparison?.typeOids ?? [];
  if (differences.length === 0) return [];
  const ofTypes = differences.filter(({ types }) => types.length > 0);
  const isOfRowTypes = ofTypes.length === 0;
  const shown = isOfRowTypes ? differences : ofTypes;
  const others = named([...new Set(shown.map(({ node }) => node))]);
  const objects = new Set(
    shown.flatMap(({ database, types }) =>
      isOfRowTypes ? `database ${database}` : types.map((type) => `${type} of database ${database}`),
    ),
  );
  const concerns = `This concerns ${[...objects].slice(0, 3).join(', ')}${objects.size > 3 ? ' and more' : ''}.`;
  const fix =
    'Connect each such pool to one node, until you have recloned the other nodes from one node. See ' +
    'docs/reference/type-oids.md.';
  return [
    isOfRowTypes
      ? finding(
          'row-type-oids-differ',
          [status.node],
          `The row types of some tables or views have other OIDs on node ${status.node} than on ${others}`,
          `${concerns} It matters only if a driver caches OIDs for a pool, and decodes whole rows as values. ${fix}`,
        )
      : finding(
          'type-oids-differ',
          [status.node],
          `Some types have other OIDs on node ${status.node} than on ${others}`,
          `${concerns} A driver that caches OIDs for a pool can misread their values without an error. ${fix}`,
          [runHere(status, 'verify', 'to list the types and print the reclone commands')],
        ),
  ];
}

export const diagnoseDifferences = (status: ClusterStatus): Finding[] => [
  ...diagnoseData(status),
  ...diagnoseRoles(status),
];

function diagnoseRoles(status: ClusterStatus): Finding[] {
  const differences = status.comparison?.differences.filter(({ concernsRoles }) => concernsRoles) ?? [];
  if (differences.length === 0) return [];
  const others = [...new Set(differences.map(({ node }) => node))];
  const objects = [
    ...new Set(differences.map(({ object, database }) => object.replace(/(?<=^| )database$/, `$& ${database}`))),
  ];
  const more = objects.length > 3 ? ` and ${objects.length - 3} more` : '';
  return [
    finding(
      'roles-differ',
      [status.node],
      `The roles of node ${status.node} differ from those of ${named(others)}`,
      `This concerns ${objects.slice(0, 3).join(', ')}${more}. Compare the definitions, and decide which is right. ` +
        'Then correct it as a superuser directly on each server that has another. Set a ' +
        'password again through any proxy.',
      [runHere(status, 'verify')],
    ),
  ];
}

function diagnoseData(status: ClusterStatus): Finding[] {
  const differences = status.comparison?.differences.filter(({ concernsRoles }) => !concernsRoles) ?? [];
  if (differences.length === 0) return [];
  const others = [...new Set(differences.map(({ node }) => node))];
  const objects = [...new Set(differences.map(({ object, database }) => `${object} of database ${database}`))];
  const more = objects.length > 3 ? ` and ${objects.length - 3} more` : '';
  const compared = status.nodes.filter(({ id }) => id !== status.node).length;
  const differsFromAll = others.length > 1 && differences.length >= objects.length * compared;
  const [odd, rest] = differsFromAll ? [[status.node], others] : [others, [status.node]];
  return [
    finding(
      'data-differs',
      odd,
      `The data of ${named(odd)} differs from that of ${named(rest)}`,
      `This node differs from ${named(others)} in ${objects.slice(0, 3).join(', ')}${more}. ${REPAIR}`,
      [runHere(status, 'verify')],
    ),
  ];
}

export function diagnoseInDoubt({ node, inDoubt }: ClusterStatus): Finding[] {
  const late = inDoubt.filter(({ state, ageMs }) => state !== 'decided' && ageMs >= LONG_IN_DOUBT);
  if (late.length === 0) return [];
  const oldest = late.reduce((a, b) => (a.ageMs >= b.ageMs ? a : b));
  return [
    finding(
      'in-doubt',
      [node],
      `Transactions are in doubt on node ${node}`,
      `In doubt for more than ${LONG_IN_DOUBT / 1000} s: ${late.length}. The oldest waits for ` +
        `${oldest.waitsFor.join(', ')}. They hold their locks until then. Never resolve them by hand.`,
    ),
  ];
}

export function diagnoseSecretChange({ secretChange }: ClusterStatus): Finding[] {
  if (secretChange === undefined) return [];
  return [finding('secret-change', [], 'A change of the secret is unfinished', `${capitalized(secretChange)}.`)];
}

export function diagnoseUntested({ node, postgres: { version } }: ClusterStatus): Finding[] {
  if (version === null || !isUntested(version)) return [];
  const explanation = `It runs ${version}. ${UNTESTED_RISKS} ${USE_TESTED_MAJOR}`;
  return [finding('untested-postgres', [node], `Node ${node} runs an untested version of PostgreSQL`, explanation)];
}

export function diagnoseVersions({ insecurePeers: ids = [] }: ClusterStatus): Finding[] {
  if (ids.length === 0) return [];
  return [
    finding(
      'old-proxy',
      ids,
      `${subject(ids, 'runs', 'run')} an older proxy with known security gaps`,
      `Upgrade pgmm on ${named(ids)}. Through an older proxy, a role can gain privileges, up to a superuser's.`,
    ),
  ];
}
