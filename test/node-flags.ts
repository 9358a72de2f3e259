/**
 * The flags of test processes and their nodes. Node.js 20 spends up to a fifth of a test's CPU time on optimising code that
 * runs briefly. Later versions lack the flag that delays this, and the search runs without it, as production does.
 */
export const NODE_FLAGS: readonly string[] =
  process.version.startsWith('v20.') && Number(process.env.SHOALMQ_CASES ?? 1) <= 1
    ? ['--interrupt-budget=2000000']
    : [];
