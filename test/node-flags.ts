/** These flags delay the optimising compilers, by the major version of Node.js. */
const OPTIMISE_LATE: Readonly<Record<string, readonly string[]>> = {
  20: ['--interrupt-budget=2000000'],
  24: ['--invocation-count-for-maglev=2000', '--invocation-count-for-turbofan=40000'],
};

/**
 * The flags of test processes and their nodes. Node.js spends up to a fifth of a test's CPU time on optimising code that runs
 * briefly. The search runs without them, as production does.
 */
export const NODE_FLAGS: readonly string[] =
  Number(process.env.SHOALMQ_CASES ?? 1) > 1
    ? []
    : (OPTIMISE_LATE[process.versions.node.split('.')[0]!] ?? []);
