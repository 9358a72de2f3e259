/** The keys of engine tests start with this byte, which is not below KEY_FIRST_BYTE_MIN. */
export const FIRST = Buffer.from('k');
