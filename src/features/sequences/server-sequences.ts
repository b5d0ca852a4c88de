import type { ControlClient } from '../../postgres/control-client.ts';
import type { Described, DescribeRequest, Description, Move, Moved } from './core/types.ts';

/** Each sequence stays locked until its query ends, and the server's lock table is limited. */
const PER_QUERY = 200;

const FIND = `SELECT ARRAY(
  SELECT pg_catalog.to_regclass(name)::pg_catalog.oid FROM pg_catalog.unnest($1::pg_catalog.text[]) name
  UNION SELECT s.seqrelid FROM pg_catalog.pg_sequence s WHERE $2) AS oids`;
/** The locks are read after the positions, so that they include those of every value that a position shows. */
const DESCRIBE = `SELECT d.sequences, multimaster.sequences_in_use($1) AS used FROM (
  SELECT pg_catalog.jsonb_agg(multimaster.describe_sequence(oid) ORDER BY place) AS sequences
  FROM pg_catalog.unnest($1::pg_catalog.oid[]) WITH ORDINALITY o (oid, place)) d`;
const COLUMNS = ['oid', 'file', 'from', 'to', 'floor', 'ahead'] as const;
const MOVE = 'SELECT multimaster.move_sequence($1, $2, $3, $4, $5, $6) AS moved';
const MOVE_MANY = `SELECT multimaster.move_sequence(a, b, c, d, e, f) AS moved FROM unnest(
  $1::oid[], $2::oid[], $3::numeric[], $4::numeric[], $5::numeric[], $6::numeric[]) m (a, b, c, d, e, f)`;

/** The result of multimaster.describe_sequence(). */
interface Row extends Record<'name' | 'key' | 'unit' | 'cache' | 'first' | 'last' | 'position', string> {
  readonly file: number;
  readonly isCycle: boolean;
  readonly defined: string | null;
  readonly era: number | null;
  readonly reserved: string | null;
}

export function* inChunks<Item>(items: readonly Item[]): Generator<Item[]> {
  for (let at = 0; at < items.length; at += PER_QUERY) yield items.slice(at, at + PER_QUERY);
}

const descriptionOf = ({ key, file, isCycle, defined, era, reserved, ...row }: Row, isInUse: boolean): Description => ({
  key,
  file,
  isCycle,
  isInUse,
  unit: BigInt(row.unit),
  cache: BigInt(row.cache),
  first: BigInt(row.first),
  last: BigInt(row.last),
  position: BigInt(row.position),
  defined: defined === null ? undefined : BigInt(defined),
  reservation: era === null || reserved === null ? undefined : { era, position: BigInt(reserved) },
});

/** Describes sequences of the local server (catalog/sql/sequences/turns.sql), and adds their names to `names`. */
export async function describeSequences(
  client: ControlClient,
  request: DescribeRequest,
  names: Map<number, string>,
): Promise<Described[]> {
  const oids = new Set(request.oids);
  if (request.isAll || request.names.length > 0) {
    const query = { name: 'find', text: FIND, values: [request.names, request.isAll] };
    for (const oid of (await client.ask<{ oids: (number | null)[] }>(query)).rows[0].oids)
      if (oid !== null) oids.add(oid);
  }
  if (request.isAll) names.clear();
  const described: Described[] = [];
  for (const chunk of inChunks([...oids])) {
    const query = { name: 'describe', text: DESCRIBE, values: [chunk] };
    const [{ sequences, used }] = (
      await client.ask<{ sequences: (Row | 'absent' | 'locked')[]; used: number[] }>(query)
    ).rows;
    for (const [at, row] of sequences.entries()) {
      const oid = chunk[at];
      if (typeof row !== 'string') names.set(oid, row.name);
      described.push([oid, typeof row === 'string' ? row : descriptionOf(row, used.includes(oid))]);
    }
  }
  return described;
}

function readMoved({ moved }: { readonly moved: string }): Moved {
  if (moved === 'locked' || moved === 'outdated') return moved;
  const [before, after, isInUse] = moved.split(' ');
  return { before: BigInt(before), after: BigInt(after), isInUse: isInUse === 't' };
}

export async function moveSequences(client: ControlClient, moves: readonly Move[]): Promise<Moved[]> {
  const moved: Moved[] = [];
  for (const chunk of inChunks(moves)) {
    const columns = COLUMNS.map((column) => chunk.map((move) => move[column]?.toString() ?? null));
    const query =
      chunk.length === 1
        ? { name: 'move', text: MOVE, values: columns.flat() }
        : { name: 'move many', text: MOVE_MANY, values: columns };
    moved.push(...(await client.ask<{ moved: string }>(query)).rows.map(readMoved));
  }
  return moved;
}
