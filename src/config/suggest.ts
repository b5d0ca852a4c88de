import distance from 'damerau-levenshtein';

/** Returns the candidate most similar to `name`, if it is close enough for `name` to be a misspelling of it. */
export function suggest(name: string, candidates: readonly string[]): string | undefined {
  const wanted = normalize(name);
  const ranked = candidates
    .map((candidate) => ({ candidate, distance: distance(wanted, normalize(candidate)).steps }))
    .sort((a, b) => a.distance - b.distance);
  const best = ranked.at(0);
  if (best === undefined) return undefined;
  return best.distance <= Math.max(1, Math.floor(best.candidate.length / 3)) ? best.candidate : undefined;
}

/** Removes case and separators, so that `dataDir`, `data-dir` and `data_dir` compare as equal. */
const normalize = (name: string): string => name.toLowerCase().replaceAll(/[-_\s]/g, '');
