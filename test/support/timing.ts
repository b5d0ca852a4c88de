/**
 * The message that marks an assertion that can fail on a slow machine without harm to data or rights, such as one about
 * gaps in a sequence. After a failed assertion, .ci/run reruns the file only if the assertion has this mark.
 */
export const TIMING = 'depends on timing';
