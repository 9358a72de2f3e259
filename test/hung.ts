/**
 * When a simulation or a test with real nodes is taken to hang. It says nothing of speed: what takes a minute alone takes four
 * beside other suites, and a shared machine has hours in which it is three times slower.
 */
export const HUNG_MS = 900_000;
