import { isAbsolute } from 'node:path';
import type { Tablespace } from './base-backup/tablespaces.ts';

/** The configured or actual location of a tablespace. */
interface Place {
  readonly name: string;
  readonly location: string;
}

export interface OwnPlaces {
  /** The locations that `reclone.tablespaces` sets. */
  readonly set: readonly Place[];
  /** The current tablespaces of this node's server, or the reason why they could not be read. */
  readonly present: readonly Place[] | { readonly problem: string };
}

/**
 * Chooses a local directory for each of the donor's tablespaces. In order of preference, that is the configured
 * location, the location of a local tablespace of the same name, or the donor's path. Throws if a location cannot be
 * determined or used.
 */
export function placeTablespaces(donors: readonly Tablespace[], own: OwnPlaces): readonly Tablespace[] {
  const placed = donors.map((tablespace) => ({ ...tablespace, location: locate(tablespace, own) }));
  for (const [i, { name, location }] of placed.entries()) {
    const other = placed.slice(0, i).find((one) => one.location === location);
    if (other !== undefined)
      throw new Error(
        `tablespaces "${other.name}" and "${name}" would both go to ${location}: see reclone.tablespaces`,
      );
  }
  return placed;
}

function locate({ name, location }: Tablespace, { set, present }: OwnPlaces): string {
  const named = set.find((place) => place.name === name);
  if (named !== undefined) return named.location;
  if ('problem' in present)
    throw new Error(
      `could not query the location of tablespace "${name}" on this node, so it must be set in ` +
        `reclone.tablespaces: ${present.problem}`,
    );
  const same = present.find((place) => place.name === name)?.location ?? location;
  if (isAbsolute(same)) return same;
  throw new Error(`tablespace "${name}" cannot be copied, because it is inside the data directory`);
}
