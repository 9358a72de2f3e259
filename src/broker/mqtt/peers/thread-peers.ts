/** Maps a tenant to the mesh peer of the store thread that holds its data. */
export type StorePeers = ReadonlyMap<string, number>;

/** The threads of this node, as mesh peers. */
export interface Links {
  readonly node: string;
  /** This shard's number. */
  readonly shard: number;
  /** The mesh peer of each mqtt shard, by shard number. */
  readonly shards: readonly number[];
  /** True if this is the only mqtt thread of a standalone node, so that it has all clients. */
  readonly isSole?: boolean;
  readonly main: number;
  readonly routesPeer: number;
  /** The store thread that holds the sessions and retained messages of all tenants that are not in `places`. */
  readonly store: number;
  /** The store thread that serves those tenants' sessions to this shard, if it is another one. */
  readonly gateway?: number | undefined;
  readonly places: StorePeers;
}
