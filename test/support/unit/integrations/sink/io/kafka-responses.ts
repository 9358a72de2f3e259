/** The responses of a server that speaks just enough of Kafka's protocol. */
export const [PRODUCE, METADATA, HANDSHAKE, VERSIONS, AUTHENTICATE] = [0, 3, 17, 18, 36];

export const int = (bytes: number, value = 0) => value.toString(16).padStart(2 * bytes, '0');
const text = (value: string) => int(1, value.length + 1) + Buffer.from(value).toString('hex');
const listOf = (...fields: string[]) => `02${fields.join('')}`;
const [NO_ERROR, NO_TAGS, NULL, EMPTY, SERVER] = [int(2), int(1), int(1), int(1, 1), int(4, 1)];

/** Returns the body of each response in hexadecimal. The one server leads all partitions of the topic `t`. */
export function responsesOf(
  host: string,
  port: number,
  lifetimeMs: number,
  partitionCount = 1,
): Record<number, string[]> {
  const partitionAt = (index: number) =>
    [NO_ERROR, int(4, index), SERVER, int(4), listOf(SERVER), listOf(SERVER), EMPTY, NO_TAGS].join('');
  const partitions =
    int(1, partitionCount + 1) + Array.from({ length: partitionCount }, (_, at) => partitionAt(at)).join('');
  const servers = listOf(SERVER, text(host), int(4, port), NULL, NO_TAGS);
  const topics = listOf(NO_ERROR, text('t'), int(1), partitions, int(4), NO_TAGS);
  return {
    [VERSIONS]: [NO_ERROR, listOf(int(2, METADATA), int(2), int(2, 9), NO_TAGS), int(4), NO_TAGS],
    [HANDSHAKE]: [NO_ERROR, int(4)],
    [AUTHENTICATE]: [NO_TAGS, NO_ERROR, NULL, EMPTY, int(8, lifetimeMs), NO_TAGS],
    [METADATA]: [NO_TAGS, int(4), servers, text('c'), SERVER, topics, int(4), NO_TAGS],
  };
}
