/** A statement that evaluates an expression and returns no row. Unlike DO, it needs no USAGE on plpgsql. */
export const perform = (expression: string, procedure: 'perform' | 'perform_counted' = 'perform'): string =>
  `CALL multimaster.${procedure}(${expression} IS NULL)`;

/** Returns an expression that runs a statement inside a function. `expression` evaluates to the statement's text. */
export const executeNested = (expression: string): string => `multimaster.execute_nested(${expression})`;
