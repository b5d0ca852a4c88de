/**
 * The message of an assertion that a slow machine can break without harm to data or rights, such as one about gaps in a
 * sequence. The gate runs a file again after no other failed assertion.
 */
export const TIMING = 'depends on timing';
