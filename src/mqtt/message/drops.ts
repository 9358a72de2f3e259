import type { DropReason } from '../../contract/drops.js';
import type { Publication } from './publication.js';
import type { Source } from './source.js';

/** Passes drops on to traces, events and the observer. */
export interface DropMonitor {
  droppedFrom(publisher: Source, message: Publication, reason: DropReason): void;
  droppedForStored(clientId: string | undefined, message: Publication, reason: DropReason): void;
}
