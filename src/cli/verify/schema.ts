import { DESCRIPTION_FORMAT } from '../../catalog/descriptions/catalogs.ts';
import { byNode, readList } from './node-reader.ts';
import type { Difference } from './report.ts';
import type { Snapshot } from './snapshot.ts';
import { notCompared, type SchemaReading, type SchemaReadings } from './confirmation.ts';

/** Compares which objects exist on each node, and their definitions as PostgreSQL prints them. */
export async function compareSchemas(
  snapshots: readonly Snapshot[],
): Promise<SchemaReading & { objects: number; notes: string[] }> {
  const majors = new Set(snapshots.map(({ major }) => major));
  const mixed = majors.size > 1;
  for (const { name, ask } of snapshots)
    if ((await ask('descriptionFormat', null)) !== DESCRIPTION_FORMAT)
      throw new Error(
        `${name} describes objects in another format: finish the upgrade, and use the command of that release`,
      );
  const schemas = await Promise.all(snapshots.map((snapshot) => readSchema(snapshot, mixed)));
  const objects = [...new Set(schemas.flatMap((schema) => [...schema.keys()]))].sort();
  const isEqual = (object: string): boolean => schemas.every((one) => one.get(object) === schemas[0].get(object));
  const differences = objects
    .filter((object) => !isEqual(object))
    .map((object): Difference => {
      return {
        kind: 'schema',
        object,
        nodes: byNode(snapshots, (_, index) => schemas[index].get(object) ?? 'does not exist'),
      };
    });
  const notes = mixed
    ? [
        `PostgreSQL ${[...majors].sort().join(' and ')} print some definitions differently: ` +
          'compared without qualifiers',
        'the versions and objects of extensions are not compared between major versions',
      ]
    : [];
  return { objects: objects.length, differences, equal: objects.filter(isEqual), notes };
}

/** Returns the real differences in a reading of the schemas, or undefined if they must be read again. */
export async function confirmSchema(
  snapshots: readonly Snapshot[],
  reading: SchemaReading,
  readings: SchemaReadings,
): Promise<readonly Difference[] | undefined> {
  if (reading.differences.length === 0) return [];
  // Each node runs a job, such as CREATE INDEX CONCURRENTLY, at its own pace.
  const jobs = await Promise.all(snapshots.map(({ ask }) => ask('hasJob', null)));
  if (jobs.includes(true)) return reading.differences.map(notCompared);
  const now = await Promise.all(snapshots.map(({ ask }) => ask('committed', null)));
  return readings.add(
    reading,
    now.every(({ highest }, at) => highest === snapshots[at].committed.contiguous),
  );
}

/** Returns a map from each object, such as `table public.t`, to the text of its definition. */
async function readSchema(snapshot: Snapshot, mixed: boolean): Promise<Map<string, string>> {
  const lines = new Map<string, string[]>();
  const isOfExtension = mixed ? await extensionMembers(snapshot) : (): boolean => false;
  for (const { object, always, deparsed, sameMajor } of await readList(snapshot, 'descriptions')) {
    if (isOfExtension(object)) continue;
    const parts = mixed ? [always, normalizeAcrossVersions(deparsed)] : [always, deparsed, sameMajor];
    // An object has a line for each of its rows in the catalogs.
    if (!lines.has(object)) lines.set(object, []);
    lines.get(object)?.push(parts.filter((part) => part !== '').join(' '));
  }
  return new Map([...lines].map(([object, texts]) => [object, texts.sort().join('\n')]));
}

/**
 * Returns a test for whether an object belongs to an extension. Such objects are not compared between major versions,
 * because each major version ships different versions of the extensions.
 */
async function extensionMembers(snapshot: Snapshot): Promise<(object: string) => boolean> {
  const rows = await readList(snapshot, 'extensionMembers');
  const names = new Set(rows.map(({ name }) => name));
  // `object` is a kind followed by a name, such as `materialized view public.v`. The kind can have several words, so
  // try the text after each space as the name. For a column, also try the name of its table.
  return (object) =>
    [...object.matchAll(/ /g)]
      .map(({ index }) => object.slice(index + 1))
      .some((name) => names.has(name) || (object.startsWith('column ') && names.has(name.replace(/\.[^.]+$/, ''))));
}

/**
 * Removes the parts of a definition that differ between major versions:
 * - the MAINTAIN privilege (`m` in an ACL), which PostgreSQL 17 added
 * - qualifiers, such as `t.` in `t.a`, which PostgreSQL 16 and later omit from the columns of a view
 */
function normalizeAcrossVersions(definition: string): string {
  return definition
    .replaceAll(/=([A-Za-z*]+)\//g, (_, privileges: string) => `=${privileges.replace(/m\*?/, '')}/`)
    .replaceAll(/(?:\b[A-Za-z_][\w$]*|"(?:[^"]|"")+")\./g, '');
}
