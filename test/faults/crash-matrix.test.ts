import { describe } from 'vitest';
import { CASES, HEAD_START_CASES, testCrashes } from './crashes.ts';

describe('a process that dies at a step of the commit protocol', () => testCrashes([...CASES, ...HEAD_START_CASES]));
