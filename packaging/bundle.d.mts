export function bundle(root: string, exposed?: readonly string[]): Promise<void>;
