import type { Description } from '../wire/router-messages.ts';

type Login = NonNullable<Description['login']>;

/**
 * Returns the startup parameters that undo what ALTER ROLE or ALTER DATABASE has changed between two logins. Unlike
 * SET, a startup parameter also determines the value after RESET.
 */
export function formerDefaults(first: Login, later: Login): [name: string, value: string][] {
  const [before, now] = [new Map(Object.entries(first)), new Map(Object.entries(later))];
  return [...new Set([...before.keys(), ...now.keys()])].flatMap((name) => {
    const [old, found] = [before.get(name), now.get(name)];
    const wanted = old?.value ?? found?.builtIn;
    const isAssigned = (old?.builtIn ?? found?.builtIn) !== undefined;
    if (!isAssigned || wanted === undefined || wanted === found?.value) return [];
    return [[name, Buffer.from(wanted, 'hex').toString('latin1')] as [string, string]];
  });
}
