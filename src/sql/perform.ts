/** A statement that evaluates an expression and returns no row. Unlike DO, it needs no USAGE on plpgsql. */
export const perform = (expression: string, procedure: 'perform' | 'perform_counted' = 'perform'): string =>
  `CALL multimaster.${procedure}(${expression} IS NULL)`;

/** An expression that runs, as a function would, the statement that is the value of another. */
export const executeNested = (expression: string): string => `multimaster.execute_nested(${expression})`;
