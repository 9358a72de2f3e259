import { threadMessage } from '../../control/worker.js';

/** A store responds with the lowest version of its ranges, or with the newest one if it has no range. */
export const READ_FORMAT = threadMessage<undefined, number>('read-format');
/** The store of a lone node raises the ranges that it leads to the newest version, from now until it ends. */
export const RAISE_FORMAT = threadMessage<undefined>('raise-format');
