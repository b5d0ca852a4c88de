import dns, { type LookupOptions } from 'node:dns';
import { isIP, type LookupFunction } from 'node:net';
import type { Lookup } from './resolver.ts';

/** Makes concurrent calls with equal arguments share one result. Nothing is kept after a call has ended. */
export function shared<Input extends unknown[], Result>(
  call: (...input: Input) => Promise<Result>,
): (...input: Input) => Promise<Result> {
  const inProgress = new Map<string, Promise<Result>>();
  return (...input) => {
    const key = JSON.stringify(input);
    const result = inProgress.get(key) ?? call(...input).finally(() => inProgress.delete(key));
    inProgress.set(key, result);
    return result;
  };
}

type Callback = Parameters<LookupFunction>[2];

/**
 * Makes every connection of this process look up its host with `lookup`. A caller that gives up cannot cancel its
 * lookup, so its next attempt waits for the same one: a slow name occupies one thread, however often it is tried.
 *
 * This replaces `dns.lookup`, the default of every socket, because node-postgres and `fetch` have no such option.
 */
export function lookUpNamesWith(lookup: Lookup): void {
  const builtIn = dns.lookup as (...input: unknown[]) => void;
  const find = shared(lookup);
  const replacement = (host: string, ...rest: [Callback] | [LookupOptions | number, Callback]): void => {
    // An address needs no resolver. Servers pass theirs when they begin to listen.
    if (isIP(host) !== 0) return builtIn(host, ...rest);
    const [options, callback] = rest.length === 1 ? [{}, rest[0]] : rest;
    // The callback runs outside the promise, so that an exception in it is not taken for a rejection.
    find(host, typeof options === 'number' ? { family: options } : options).then(
      (found) => process.nextTick(callback, null, ...(Array.isArray(found) ? [found] : [found.address, found.family])),
      (error: unknown) => process.nextTick(callback, error),
    );
  };
  Object.assign(dns, { lookup: replacement });
}
