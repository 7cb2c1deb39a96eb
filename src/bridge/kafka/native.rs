//! Calls of librdkafka for which the crate `rdkafka` has no wrapper.

#![expect(unsafe_code, reason = "the crate has only the bindings of these calls")]

use std::ffi::{CStr, CString};
use std::ptr;

use rdkafka::ClientContext;
use rdkafka::bindings as sys;
use rdkafka::client::Client;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR as NO_ERROR;

use super::ANSWER_TIMEOUT;

/// Offset of the oldest record of a partition, as its last fetch has reported it. This sends no
/// request, which would wait behind the open fetch.
pub(super) fn oldest_offset<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    partition: i32,
) -> Option<i64> {
    let topic = CString::new(topic).ok()?;
    let mut oldest = 0;
    let mut end = 0;

    // SAFETY: The client is borrowed, and the other pointers are to local values.
    let error = unsafe {
        let client = client.native_ptr();
        sys::rd_kafka_get_watermark_offsets(
            client,
            topic.as_ptr(),
            partition,
            &mut oldest,
            &mut end,
        )
    };
    (error == NO_ERROR && oldest >= 0).then_some(oldest)
}

/// Asks the coordinator of a group for the `client.id` of each member, and blocks until it answers.
/// `fetch_group_list` needs all brokers, and misses groups with `group.protocol=consumer`.
pub(super) fn member_client_ids<C: ClientContext>(
    client: &Client<C>,
    group: &str,
) -> Result<Vec<String>, KafkaError> {
    let group = CString::new(group)?;
    let mut groups = [group.as_ptr()];
    let timeout_ms = i32::try_from(ANSWER_TIMEOUT.as_millis()).expect("it is a few seconds");

    // SAFETY: The client is borrowed, and the request copies the name. The queue and the event are
    // destroyed once, after their last use.
    let ids = unsafe {
        let client = client.native_ptr();
        let queue = sys::rd_kafka_queue_new(client);
        sys::rd_kafka_DescribeConsumerGroups(client, groups.as_mut_ptr(), 1, ptr::null(), queue);
        let event = sys::rd_kafka_queue_poll(queue, timeout_ms);
        sys::rd_kafka_queue_destroy(queue);

        if event.is_null() {
            Err(RDKafkaErrorCode::OperationTimedOut)
        } else {
            let ids = client_ids(event);
            sys::rd_kafka_event_destroy(event);
            ids
        }
    };
    ids.map_err(KafkaError::GroupListFetch)
}

/// Reads the description of one group.
///
/// # Safety
/// `event` is the living result of `rd_kafka_DescribeConsumerGroups`.
unsafe fn client_ids(event: *mut sys::rd_kafka_event_t) -> Result<Vec<String>, RDKafkaErrorCode> {
    // SAFETY: The event owns all that these calls return. Each index is below its count, and a
    // text is null or ends with a zero.
    unsafe {
        let error = sys::rd_kafka_event_error(event);
        if error != NO_ERROR {
            return Err(error.into());
        }

        let mut count = 0;
        let result = sys::rd_kafka_event_DescribeConsumerGroups_result(event);
        let groups = sys::rd_kafka_DescribeConsumerGroups_result_groups(result, &mut count);
        if count == 0 {
            return Err(RDKafkaErrorCode::BadMessage);
        }
        let group = *groups;
        let error = sys::rd_kafka_ConsumerGroupDescription_error(group);
        if !error.is_null() {
            return Err(sys::rd_kafka_error_code(error).into());
        }

        let mut ids = Vec::new();
        for index in 0..sys::rd_kafka_ConsumerGroupDescription_member_count(group) {
            let member = sys::rd_kafka_ConsumerGroupDescription_member(group, index);
            let id = sys::rd_kafka_MemberDescription_client_id(member);
            if !id.is_null() {
                ids.push(CStr::from_ptr(id).to_string_lossy().into_owned());
            }
        }
        Ok(ids)
    }
}
