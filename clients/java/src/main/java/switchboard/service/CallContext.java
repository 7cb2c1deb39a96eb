package switchboard.service;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;

/**
 * Stage {@link IncomingCall#aborted}, which also holds the trace context of its call. A further
 * component of that record would break the record patterns of applications.
 */
final class CallContext extends CompletableFuture<IncomingCall.Abort> {
    final Trace trace;

    CallContext(CompletionStage<IncomingCall.Abort> aborted, Trace trace) {
        this.trace = trace;
        aborted.thenAccept(this::complete);
    }

    /** Copy, so that one user of the stage can't complete it for the others. */
    @Override
    public CompletableFuture<IncomingCall.Abort> toCompletableFuture() {
        return copy();
    }
}
