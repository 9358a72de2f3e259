/**
 * The limit on bytes that a server buffers for all calls: partial requests and unread responses. Above it, the connection
 * that accounts for the most is closed.
 */
export const HELD_BYTES_MAX = 268_435_456;

/** The interval between checks of the limit. Bytes that arrive in between come on top of it. */
export const HELD_CHECK_MS = 250;

/** A call and the bytes that the server buffers for it. */
export interface BufferingCall {
  readonly heldBytes: number;
  /** Address and port of its caller. */
  readonly endpoint: string;
}

/**
 * Returns the connection to close, if any. Only the sum is limited, because any call may be about to receive or send a
 * message of the maximum size, and a healthy caller never holds many of those for long.
 */
export function heaviestConnection(
  calls: Iterable<BufferingCall>,
  bytesMax = HELD_BYTES_MAX,
): string | undefined {
  const byEndpoint = new Map<string, number>();
  let sum = 0;
  for (const { heldBytes, endpoint } of calls) {
    if (heldBytes === 0) continue;
    sum += heldBytes;
    byEndpoint.set(endpoint, (byEndpoint.get(endpoint) ?? 0) + heldBytes);
  }
  if (sum <= bytesMax) return undefined;
  let heaviest: string | undefined;
  let most = 0;
  for (const [endpoint, bytes] of byEndpoint) {
    if (bytes <= most) continue;
    most = bytes;
    heaviest = endpoint;
  }
  return heaviest;
}
