/**
 * The flags of test processes and their nodes, which delay the optimising compilers. Node.js spends up to a fifth of a test's CPU
 * time on optimising code that runs briefly. The search runs without them, as production does.
 */
export const NODE_FLAGS: readonly string[] =
  Number(process.env.SHOALMQ_CASES ?? 1) > 1
    ? []
    : ['--invocation-count-for-maglev=2000', '--invocation-count-for-turbofan=40000'];
