/** The reasons for an exclusion. The log stores only their text, which an older leader may have written. */
export const PROXY_STOPPED = 'its proxy has stopped, and its peer port refuses connections';
export const PROXY_STOPPING = 'its proxy is being stopped';
export const POSTGRES_DOWN = 'its PostgreSQL is not available';
export const KEPT_OUT = 'an operator has excluded it for maintenance';

const ITS_SERVER = 'its PostgreSQL';
export const itsServer = (problem: string): string => `${ITS_SERVER} ${problem}`;

const SILENT = 'no heartbeat as a member';
export const silentFor = (milliseconds: number): string => `${SILENT} for ${Math.round(milliseconds)} ms`;

/** Each cause, with the words that its reasons begin with. */
const CAUSES = {
  planned: [PROXY_STOPPING, KEPT_OUT],
  stopped: [PROXY_STOPPED],
  silent: [SILENT],
  postgres: [ITS_SERVER],
  slow: ['it is slow'],
  link: ['its link to node'],
  vote: ['no vote for'],
  other: [],
} as const;

type ExclusionCause = keyof typeof CAUSES;
const EXCLUSION_CAUSES = Object.keys(CAUSES) as readonly ExclusionCause[];

export const causeOf = (reason: string): ExclusionCause =>
  EXCLUSION_CAUSES.find((cause) => CAUSES[cause].some((words) => reason.startsWith(words))) ?? 'other';
