export const ENTRY_POINTS: readonly string[];
export function bundle(root: string, entryPoints?: readonly string[]): Promise<void>;
