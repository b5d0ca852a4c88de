/**
 * SQL: whether trigger `t` calls this function of the proxy, which need not be installed. A name proves nothing: an
 * owner can rename any trigger of its table, but cannot create one with such a function.
 */
export const callsOwn = (name: string): string =>
  `(t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.${name}'))`;

export const ADDS_CHECKSUMS = callsOwn('on_generated');
export const CHECKS_EXACTNESS = callsOwn('on_inexact');
export const IS_GUARD = callsOwn('on_bypass');
export const IS_LAST_LOOK = callsOwn('on_last_look');

/** SQL: this name for a new trigger of `relation`, with a suffix if a trigger of the owner has it. */
export const freeTriggerName = (name: string): string => `concat('${name}', (
      SELECT '_' || gen_random_uuid() FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgname = '${name}'))`;

/** PL/pgSQL: drops the triggers `t` of `relation` that meet the condition. */
export const dropTriggers = (condition: string): string =>
  `PERFORM multimaster.execute_quietly(format('DROP TRIGGER %I ON %s', t.tgname, relation))
    FROM pg_trigger t WHERE t.tgrelid = relation AND ${condition};`;
