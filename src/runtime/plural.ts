/** Formats a count with a regular noun, as in "1 client" and "2 clients". */
export const plural = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`;
