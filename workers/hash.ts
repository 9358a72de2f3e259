import { workerData } from 'piscina';
import { isPasswordOfSync } from '../src/broker/auth/io/password-hash.js';
import { unpinThread } from '../src/common/rings/io/pin.js';
import type { HashTask } from '../src/program/node/threads/helper-threads.js';

// A thread inherits the CPU of the mqtt thread that starts it, and would compete with that thread alone.
if (workerData.isPinned) unpinThread();

/** The Piscina task of a hash thread, which checks one password. */
export default ({ hash, password }: HashTask): boolean => isPasswordOfSync(hash, password);
