import { relative } from 'node:path';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { longestFirst } from './durations.ts';

/** Starts the longest files first. In a fresh clone, Vitest would judge a file by its size. */
export class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    // Files without isolation share a process only if they follow each other.
    const isShared = ({ project }: TestSpecification): number => Number(!project.config.isolate);
    const path = ({ moduleId }: TestSpecification): string => relative('.', moduleId);
    return files.toSorted((a, b) => isShared(a) - isShared(b) || longestFirst(path(a), path(b)));
  }
}
