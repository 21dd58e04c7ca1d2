/** Import this before test/support/real/private-network.ts, because installing needs the network. */
import { installPackages } from "../support/real/packages.ts";

installPackages([
  ..."golang-go golang-github-golang-protobuf-1-5-dev golang-google-grpc-dev protoc-gen-go protoc-gen-go-grpc".split(" "),
  ..."protobuf-compiler protobuf-compiler-grpc python3-grpcio python3-protobuf".split(" "),
]);
