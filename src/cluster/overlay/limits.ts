/** A process carries at most this many agents in its lifetime, because their links and maps are kept until it exits. */
export const AGENTS_MAX = 64;

/** Names of agents and maps: they are parts of keys and travel in every message. */
const NAME = /^[a-z0-9._-]{1,64}$/;

/** The maximum length of a member's name, in UTF-16 units. */
export const MEMBER_NAME_MAX = 128;

export const METADATA_BYTES_MAX = 4_096;

/** Members that one host may register under one agent. */
export const MEMBERS_PER_HOST_MAX = 256;

/** The maximum length of a shared map's key, in UTF-16 units. */
export const KEY_LENGTH_MAX = 256;

export const VALUE_BYTES_MAX = 16_384;

/** Members and entries of all maps of one agent, above which this host writes no new entries. */
export const ENTRIES_MAX = 32_768;

/** The maximum message size: an underlay stream packet (1 MiB) less the envelope with the longest names. */
export const MESSAGE_BYTES_MAX = 1_046_528;

/** These limit the unacknowledged bytes of one link and of all links of a host. Beyond them, a send returns `full`. */
export const LINK_BYTES_MAX = 4_194_304;
export const LINKS_BYTES_MAX = 67_108_864;

export function isName(name: string): boolean {
  return NAME.test(name);
}
