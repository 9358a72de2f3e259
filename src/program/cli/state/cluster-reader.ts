import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import type { WillsPage, WillsPosition } from '../../../admin/ops/backups/wills.js';
import { holeWords } from '../../../admin/ops/storage/holes.js';
import type { HoleRow } from '../../../admin/ops/storage/ranges.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { RecordReader, type StateRecord, writeRecord } from '../../../common/contract/state.js';
import { readLeftWills } from '../../../common/contract/stop.js';
import { cleanWillRecord } from '../../../storage/store/transfer/clean-wills.js';
import { ofGroup } from '../node-requests.js';
import { readState, type Service } from './cluster-state.js';
import { Contents, isLastBackup } from './contents.js';
import type { PlacementSnapshot } from './placement-snapshot.js';
import type { Progress } from './progress.js';
import { StreamCheck } from './restorable.js';

/**
 * Reads the records of a running cluster that belong into a backup. Each piece that it yields consists of whole
 * records, and is valid until the next.
 */
export class ClusterReader {
  readonly contents = new Contents();
  /** The descriptions of the data that was left out. */
  readonly lacks = new Set<string>();
  private readonly port: AdminPort;
  private readonly placements: PlacementSnapshot;
  private readonly progress: Progress;
  /** Only a partial backup checks its records while it reads them. */
  private readonly check: StreamCheck | undefined;
  private readonly piece = new ByteWriter();

  constructor(port: AdminPort, placements: PlacementSnapshot, progress: Progress, isPartial: boolean) {
    this.port = port;
    this.placements = placements;
    this.progress = progress;
    this.check = isPartial ? new StreamCheck() : undefined;
  }

  async *stored(service: Service): AsyncGenerator<Buffer> {
    const { port, placements, lacks } = this;
    for (const group of service === 'map' ? [''] : placements.groups) {
      const records = new RecordReader();
      const skip = (hole: HoleRow) =>
        lacks.add(holeWords(hole) + (group && `, in the group ${clean(group)}`));
      // A moved tenant's records may not have been deleted from its old group yet.
      const isWanted = (record: StateRecord) =>
        service === 'map' ? !isLastBackup(record) : placements.groupOf(record) === group;
      for await (const piece of readState(ofGroup(port, group), service, this.check && skip))
        yield this.pieceOf([...records.take(piece)].filter(isWanted));
    }
  }

  /** A node that does not give its wills is only reported, because the stored data matters more. */
  async *cleanWills(): AsyncGenerator<Buffer> {
    let from: WillsPosition | undefined;
    do {
      const page: WillsPage = await call(this.port, 'POST /api/v1/backups/wills', { body: { from } });
      if (page.incomplete !== undefined)
        this.lacks.add(`wills of clean sessions on the node ${page.incomplete}`);
      yield this.pieceOf(
        readLeftWills(new ByteReader(Buffer.from(page.wills, 'base64'))).map(cleanWillRecord),
      );
      from = page.next;
    } while (from !== undefined);
  }

  private pieceOf(records: readonly StateRecord[]): Buffer {
    const piece = this.piece.reset();
    for (const record of records) {
      const refusal = this.check?.refusalOf(record);
      if (refusal !== undefined) this.lacks.add(refusal);
      else {
        this.contents.add(record);
        writeRecord(piece, record);
      }
    }
    this.progress.add(piece.length);
    return piece.view();
  }
}
