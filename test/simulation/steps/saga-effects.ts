/*
 * Judges the sagas of sagas.ts only by what a shop would see: charges, parcels and refunds. It knows
 * nothing of steps, histories or the states of tasks.
 *
 * An *order* is a task, and its *lineage* has the ids of its ancestors, followed by its own id.
 */

interface Parcel {
  readonly lineage: readonly string[];
  readonly name: string;
  /** The charges of the same order that pay for the parcel. */
  readonly paidBy: ReadonlySet<string>;
  /** The ancestors that have since passed a point of no return of their own. */
  readonly settledBy: Set<string>;
}

class Order {
  readonly charges = new Set<string>();
  /** The cards that are charged now, by the bill that they pay. */
  readonly cards = new Map<string, Set<string>>();
  isRefunded = false;
  /** Somebody has seen the order's alert, and has asked for its refund. */
  isRefundWanted = false;
  /** Somebody has retried the order with `afterRollback`. */
  isForcedOn = false;
}

export class EffectChecker {
  readonly violations: string[] = [];
  readonly #orders = new Map<string, Order>();
  #parcels: Parcel[] = [];

  of(id: string): Order {
    return this.#orders.getOrInsertComputed(id, () => new Order());
  }

  isForcedOn(lineage: readonly string[]): boolean {
    return lineage.some((id) => this.of(id).isForcedOn);
  }

  hasLeft(id: string, name: string): boolean {
    return this.#parcels.some((parcel) => parcel.lineage.at(-1) === id && parcel.name === name);
  }

  onCharge(id: string, name: string): void {
    this.of(id).charges.add(name);
  }

  /** `parallel` has the charges beside the parcel, which pay for it whichever of them is faster. */
  onShipment(lineage: readonly string[], name: string, parallel: readonly string[]): void {
    const id = lineage.at(-1) as string;
    const refunded = lineage.find((each) => this.of(each).isRefunded);
    if (refunded !== undefined && !this.isForcedOn(lineage))
      this.violations.push(`${id}: ${name} has shipped after the refund of ${refunded}`);

    const { charges } = this.of(id);
    for (const charge of parallel.filter((each) => !charges.has(each)))
      this.violations.push(`${id}: ${name} has shipped without the charge ${charge}`);

    if (!this.hasLeft(id, name))
      this.#parcels.push({ lineage, name, paidBy: new Set(charges), settledBy: new Set() });
  }

  onRecall(id: string, name: string): void {
    this.#parcels = this.#parcels.filter(
      (each) => each.lineage.at(-1) !== id || each.name !== name,
    );
  }

  /** The order's later charges have nothing to do with what its children have shipped so far. */
  onPointOfNoReturn(id: string): void {
    for (const { settledBy } of this.#parcels) settledBy.add(id);
  }

  onRefund(id: string, name: string): void {
    const order = this.of(id);
    order.isRefunded = true;

    for (const { lineage, name: parcel, paidBy, settledBy } of this.#parcels) {
      const isOwn = lineage.at(-1) === id;
      const isExcused = settledBy.has(id) || order.isRefundWanted || this.isForcedOn(lineage);
      if (isOwn ? paidBy.has(name) : lineage.includes(id) && !isExcused)
        this.violations.push(
          `${id}: ${name} is refunded after ${parcel} of ${lineage.at(-1)} has left`,
        );
    }
  }

  onCardCharge(id: string, bill: string, card: string): void {
    const cards = this.of(id)
      .cards.getOrInsertComputed(bill, () => new Set<string>())
      .add(card);
    if (cards.size > 1) this.violations.push(`${id}: ${bill} is charged to two cards`);
  }

  onCardRefund(id: string, bill: string, card: string): void {
    this.of(id).cards.get(bill)?.delete(card);
  }
}
