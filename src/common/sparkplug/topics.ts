/** The topics of Sparkplug B, as chapter 4 of its specification defines them. */

export const NAMESPACE = 'spBv1.0/';
/** A Sparkplug Aware server retains each birth under this prefix and the birth's topic. */
export const CERTIFICATES = '$sparkplug/certificates/';

const MESSAGE_TYPES = ['NBIRTH', 'NDEATH', 'NDATA', 'NCMD', 'DBIRTH', 'DDEATH', 'DDATA', 'DCMD'] as const;
export type MessageType = (typeof MESSAGE_TYPES)[number];

export interface SparkplugTopic {
  readonly group: string;
  readonly type: MessageType;
  readonly edgeNode: string;
  /** Undefined for a message of the edge node itself. */
  readonly device: string | undefined;
}

/** Parses `spBv1.0/GROUP/TYPE/EDGE_NODE[/DEVICE]`. Returns undefined for any other topic, also for a host's STATE. */
export function parseTopic(topic: string): SparkplugTopic | undefined {
  if (!topic.startsWith(NAMESPACE)) return undefined;
  const levels = topic.split('/', 6);
  const type = MESSAGE_TYPES.find(one => one === levels[2]);
  if (type === undefined || levels.length !== (type[0] === 'D' ? 5 : 4) || levels.includes(''))
    return undefined;
  return { group: levels[1]!, type, edgeNode: levels[3]!, device: levels[4] };
}

export function isBirth({ type }: SparkplugTopic): boolean {
  return type === 'NBIRTH' || type === 'DBIRTH';
}

/** Returns the topic of the birth that defines the metrics of a message. */
export function birthTopicOf({ group, edgeNode, device }: SparkplugTopic): string {
  return (
    NAMESPACE +
    (device === undefined ? `${group}/NBIRTH/${edgeNode}` : `${group}/DBIRTH/${edgeNode}/${device}`)
  );
}

/**
 * Returns the filter of the births whose certificates a filter matches, or undefined if it matches no certificate. For the
 * topic of a certificate, that is the topic of its birth.
 */
export function birthFilterOf(filter: string): string | undefined {
  if (!filter.startsWith('$sparkplug/')) return undefined;
  const levels = filter.split('/');
  for (const [at, wanted] of `${CERTIFICATES}${NAMESPACE}`.split('/', 3).entries()) {
    if (levels[at] === '#') return `${NAMESPACE}#`;
    if (levels[at] !== wanted && levels[at] !== '+') return undefined;
  }
  return levels.length > 3 ? NAMESPACE + levels.slice(3).join('/') : undefined;
}

/** Like `parseTopic`, but also takes the topic of a certificate for that of its birth. */
export function parseTopicOrCertificate(topic: string): SparkplugTopic | undefined {
  if (!topic.startsWith(CERTIFICATES)) return parseTopic(topic);
  const parsed = parseTopic(topic.slice(CERTIFICATES.length));
  return parsed !== undefined && isBirth(parsed) ? parsed : undefined;
}

/** Returns whether the edge node publishes the message, with its next sequence number. Hosts and wills send the others. */
export function isSequenced({ type }: SparkplugTopic): boolean {
  return type !== 'NCMD' && type !== 'DCMD' && type !== 'NDEATH';
}

/** Returns `GROUP/EDGE_NODE`, which identifies an edge node within a tenant. */
export function edgeNodeOf({ group, edgeNode }: SparkplugTopic): string {
  return `${group}/${edgeNode}`;
}

/** Returns whether a filter matches only Sparkplug's topics, and either all or none of each edge node's. */
export function matchesWholeEdgeNodes(filter: string): boolean {
  return /^spBv1\.0\/([^/]+\/(\+\/([^/]+\/)?)?)?#$/.test(filter);
}
