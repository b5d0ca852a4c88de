/**
 * performance.now() counts from the start of each process, process.hrtime from that of the machine. The clocks are read
 * in such an order that a moment never seems later in another process than it was.
 */

const machineNow = (): number => Number(process.hrtime.bigint()) / 1e6;

/** Both in milliseconds. */
export const toMachineTime = (own: number): number => own + machineNow() - performance.now();

export const toOwnTime = (machine: number): number => machine + performance.now() - machineNow();
