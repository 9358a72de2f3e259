/**
 * The deadline after which a simulation or a test with real processes is taken to hang. It is far above the time that any
 * test needs on a busy machine, and says nothing about speed.
 */
export const HUNG_MS = 900_000;
