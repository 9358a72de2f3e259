const SCALE_MIN = 0.2;
const SCALE_MAX = 10;

export const TIME_SCALE_VARIABLE = 'SHOALMQ_TIME_SCALE';

const written = process.env[TIME_SCALE_VARIABLE] ?? '1';

/**
 * The factor by which tests shorten or lengthen all of timings.ts. Every node of a cluster must have the same value,
 * because a Raft lease relies on the election timeout of the other voters. For that reason it is no configuration key.
 */
export const TIME_SCALE: number = Number(written);

if (!(TIME_SCALE >= SCALE_MIN && TIME_SCALE <= SCALE_MAX))
  throw new RangeError(
    `SHOALMQ_TIME_SCALE is "${written}". Unset it, or set it to a number from ${SCALE_MIN} to ${SCALE_MAX}.`,
  );
