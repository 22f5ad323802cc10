// Turns each order into an invoice with NestJS.
// The argument is "default", "cured", or "latest", which keeps the default for a new partition.
import "reflect-metadata";
import { Controller, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { ClientKafka, EventPattern, Transport } from "@nestjs/microservices";
import { lastValueFrom } from "rxjs";

const isCured = process.argv[2] === "cured";
const client = { brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(",") };
const invoices = new ClientKafka({ client, producerOnlyMode: true });

class Orders {
  async bill(order) {
    const written = invoices.emit("invoices", `invoice for ${order.id}`);
    if (isCured) {
      await lastValueFrom(written);
    }
  }
}

class Billing {}

// Node.js has no syntax for decorators, so they are called as functions.
const handler = Object.getOwnPropertyDescriptor(Orders.prototype, "bill");
EventPattern("orders")(Orders.prototype, "bill", handler);
Controller()(Orders);
Module({ controllers: [Orders] })(Billing);

await invoices.connect();
const service = await NestFactory.createMicroservice(Billing, {
  transport: Transport.KAFKA,
  options: {
    client,
    consumer: { groupId: "billing" },
    subscribe: process.argv[2] === "latest" ? {} : { fromBeginning: true },
  },
});
await service.listen();
